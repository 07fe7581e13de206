"""Installs and briefly uses a store on other kinds of clusters. Each test starts from an empty cluster, in its own
pytest process: `tox run -e e2e -- --only ipv6`.
"""

import copy
import ipaddress
import json
import os
import subprocess

import pytest
import yaml
from kubernetes.client.exceptions import ApiException

from raftsafe.kube.kubeconfig import KubeconfigUser

from . import assigned
from .documents import APP, STORE, installation, workload
from .driver import PATIENCE, PODS, REASON
from .steps import PRINTS, WAITS, begins, needs, printed_by, rotates

if REASON:
    pytest.skip(REASON, allow_module_level=True)

CLUSTER = KubeconfigUser(os.environ["KUBECONFIG"], os.environ.get("RAFTSAFE_CONTEXT", "")).session
STORE_IDS, APP_IDS, LATER_IDS = 1000680000, 1000690000, 1000700000
WHO = """
import os, pwd
print(os.getuid(), os.getgid(), max(os.getgroups()), any(each.pw_uid == os.getuid() for each in pwd.getpwall()))"""


def families():
    """The cluster's IP families, primary first."""
    spec = {"ipFamilyPolicy": "PreferDualStack", "ports": [{"port": 1}]}
    service = {"metadata": {"generateName": "raftsafe-e2e-"}, "spec": spec}
    return CLUSTER.create("/api/v1/namespaces/default/services?dryRun=All", service)["spec"]["ipFamilies"]


def policy_version():
    """The version in which the cluster serves MutatingAdmissionPolicy, or None."""
    served = (
        each for each in ("v1", "v1beta1") if CLUSTER.get(f"/apis/{assigned.GROUP}/{each}/mutatingadmissionpolicies")
    )
    return next(served, None)


FAMILIES, POLICY_VERSION = families(), policy_version()


def only_on(*wanted):
    reason = f"it needs a cluster with {' and then '.join(wanted)}; this one has {' and then '.join(FAMILIES)}"
    return pytest.mark.skipif(list(wanted) != FAMILIES, reason=reason)


@pytest.fixture
def installed(driver):
    """Documents to delete afterwards, unless the whole cluster is about to be."""
    documents = []
    yield documents
    if documents and not os.environ.get("RAFTSAFE_E2E_DISPOSABLE"):
        kubectl(driver, "delete", "--ignore-not-found", "-f", "-", stdin=yaml.safe_dump_all(documents))
        assert driver.end() == []
        kubectl(driver, "delete", "--ignore-not-found", f"clusterrolebinding/{APP}", f"namespace/{APP}")


def kubectl(driver, *arguments, stdin=""):
    command = ["kubectl", "--context", driver.login.context, *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def delivers(driver, web):
    driver.put("db", "first")
    driver.make(web)
    driver.arrives(driver.app_pod("web"), "db", "first")


def survives_a_lost_pod(driver, grace=0):
    """Deletes a pod that has served a sidecar, and returns its name."""
    name, pod = next(each for each in driver.pods().items() if peers(driver, each[0], "delivery."))
    driver.api.delete(f"{PODS}/{name}", grace)
    rotates(driver, f"without {name}")
    driver.wait_ready(3, frozenset({pod["metadata"]["uid"]}))
    driver.until(lambda: not driver.trouble(), "doctor finds nothing", lambda: str(driver.trouble()))
    return name


def peers(driver, name, event):
    """The client addresses in a store pod's audit log, for events with this prefix."""
    log = driver.api.text(f"{PODS}/{name}/log", container="node")
    return {json.loads(line).get("peer", "") for line in log.splitlines() if line.startswith(f'{{"event": "{event}')}


def works_with_its_addresses(driver, documents):
    begins(driver, documents)
    delivers(driver, workload("Deployment", "web", WAITS))
    web = driver.api.get(f"/api/v1/namespaces/{APP}/pods/{driver.app_pod('web')}")
    own = [each["ip"] for each in web["status"]["podIPs"]]
    assert [f"IPv{ipaddress.ip_address(each).version}" for each in own] == FAMILIES
    audited = driver.until(lambda: everywhere(driver, "delivery."), "the delivery is audited")
    assert audited <= set(own)
    assert not any(each.startswith("::ffff:") for each in everywhere(driver, ""))
    for name, pod in driver.pods().items():  # no other pod may reach all three ports
        for address in pod["status"]["podIPs"]:
            reach = f"import socket; [socket.create_connection(({address['ip']!r}, p), 5) for p in (8300, 8400, 8500)]"
            assert driver.execute(STORE, name, "node", "python3", "-c", f"{reach}; print('open')") == "open\n"
    # safe-control reaches the store through its Service.
    driver.make(yaml.safe_load(driver.safe("seal", f"{APP}/git", "--for", f"{APP}/web", stdin=b"sealed")))
    driver.arrives(web["metadata"]["name"], "git", "sealed")
    kubectl(driver, "-n", APP, "delete", "safesecret", "git")
    survives_a_lost_pod(driver)


def everywhere(driver, event):
    return {each for name in driver.pods() for each in peers(driver, name, event)}


@only_on("IPv6")
def test_ipv6(driver, installed):
    installed += installation(*driver.storage.options)
    works_with_its_addresses(driver, installed)


@only_on("IPv4", "IPv6")
def test_dual(driver, installed):
    """With Services of both families, so that each node has two addresses in DNS."""
    installed += installation(*driver.storage.options)
    for each in installed:
        if each["kind"] == "Service":
            each["spec"]["ipFamilyPolicy"] = "RequireDualStack"
    works_with_its_addresses(driver, installed)
    count = "import socket; print(len(socket.getaddrinfo('safe-delivery', 1, type=socket.SOCK_STREAM)))"
    driver.until(
        lambda: driver.execute(STORE, "safe-0", "node", "python3", "-c", count) == "6\n", "DNS has six addresses"
    )


@only_on("IPv6", "IPv4")
def test_dual_ipv6(driver, installed):
    installed += installation(*driver.storage.options)
    works_with_its_addresses(driver, installed)


def admitted(driver, template):
    """The pod as admission would leave it, or the reason for its refusal."""
    pod = {"metadata": {"name": "not-created"}, "spec": {**template["spec"], "serviceAccountName": "default"}}
    try:
        return json.loads(driver.core.create_namespaced_pod(APP, pod, dry_run="All", _preload_content=False).data)
    except ApiException as error:
        return str(error.body)


def unassigned(document):
    document = copy.deepcopy(document)
    del document["spec"]["template"]["spec"]["containers"][0]["securityContext"]["runAsUser"]
    return document


def runs_as(driver, namespace, pod, container, first):
    """An assigned user, group 0, the fsGroup, and no entry in /etc/passwd."""
    assert driver.execute(namespace, pod, container, "python3", "-c", WHO) == f"{first} 0 {first} False\n"


@pytest.mark.skipif(not POLICY_VERSION, reason="the cluster does not serve MutatingAdmissionPolicy (beta in 1.34)")
def test_assigned_user(driver, installed, tmp_path):
    needs(driver, 4)
    if driver.storage.made:
        pytest.skip("volumes that were created by hand belong to a fixed user")
    installed += assigned.policies(POLICY_VERSION)
    driver.install(installed)
    driver.api.patch(f"/api/v1/namespaces/{APP}", {"metadata": assigned.metadata(APP_IDS)})
    fixed = workload("Deployment", "web", WAITS)
    web = unassigned(fixed)
    driver.until(lambda: assigned.REFUSAL in admitted(driver, fixed["spec"]["template"]), "a fixed user is refused")
    driver.until(lambda: isinstance(admitted(driver, web["spec"]["template"]), dict), "a user is assigned")

    storage = driver.storage.options
    backups = [each.replace("--storage-", "--backup-storage-") for each in storage]
    store = installation(*storage, "--assigned-user", "--backup", "17 3 * * *", *backups)
    (namespace,) = (each["metadata"] for each in store if each["kind"] == "Namespace")
    for key, added in assigned.metadata(STORE_IDS).items():
        namespace[key] = namespace.get(key, {}) | added
    installed += store
    begins(driver, store)
    web["spec"]["template"]["metadata"]["annotations"]["raftsafe.io/file-mode"] = "0400"
    delivers(driver, web)
    driver.safe("backup", "keygen", str(tmp_path / "recovery.key"))
    kubectl(driver, "-n", STORE, "create", "job", "backup", "--from=cronjob/safe-backup")
    job = unassigned(workload("Job", "once", PRINTS, **{"raftsafe.io/env": "db"}))
    assert "DB=first" in printed_by(driver, job).split("\0")
    runs_as(driver, APP, driver.app_pod("web"), "raftsafe-sidecar", APP_IDS)
    runs_as(driver, STORE, "safe-0", "node", STORE_IDS)
    assert f"{APP}/db" in driver.execute(STORE, "safe-0", "node", "safe", "list")  # through the admin socket
    backup = f"/apis/batch/v1/namespaces/{STORE}/jobs/backup"
    driver.until(lambda: driver.api.get(backup)["status"].get("succeeded"), "the backup is saved and verified")

    # A namespace that is restored elsewhere gets another range, and its volumes keep the files of the old user.
    # The kubelet gives a local volume to the new fsGroup only if the old pod has unmounted it, so this waits for that.
    driver.api.patch(f"/api/v1/namespaces/{STORE}", {"metadata": assigned.metadata(LATER_IDS)})
    runs_as(driver, STORE, survives_a_lost_pod(driver, grace=None), "node", LATER_IDS)
