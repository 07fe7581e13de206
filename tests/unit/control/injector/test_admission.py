import pytest

from raftsafe.control.injector.admission import review

from .webhook import INJECTOR, ask, denial, injected, pod


def user(number):
    return {"name": f"c{number}", "image": "c", "securityContext": {"runAsUser": number}}


def test_pod_that_does_not_ask_for_injection_is_unchanged():
    assert ask({"metadata": {}, "spec": {"containers": [{"name": "a"}]}}) == {"uid": "u-1", "allowed": True}


@pytest.mark.parametrize("namespace", ["raftsafe", "kube-system", "kube-public"])
def test_pods_in_store_and_system_namespaces_are_not_injected(namespace):
    assert ask(pod(), namespace=namespace) == {"uid": "u-1", "allowed": True}


def test_inject_label_alone_causes_injection():
    what = pod()
    what["metadata"] = {"labels": {"raftsafe.io/inject": "true"}}
    assert "patch" in ask(what)


def test_only_pod_creation_is_mutated():
    assert "patch" not in ask(pod(), operation="UPDATE")


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"apiVersion": "admission.k8s.io/v1"},
        {"apiVersion": "admission.k8s.io/v1", "request": {"uid": "u"}},
        {"apiVersion": "admission.k8s.io/v1beta1", "request": {"uid": "u", "kind": {"kind": "Pod"}, "object": {}}},
        {"apiVersion": "admission.k8s.io/v1", "request": {"uid": "u", "kind": {"kind": "Node"}, "object": {}}},
    ],
)
def test_invalid_review_raises_an_error(body):
    with pytest.raises(ValueError, match=r"[rR]eview"):
        review(body, INJECTOR, "raftsafe")


def test_owner_only_file_mode_causes_a_warning():
    assert "fsGroup" in ask(pod({"raftsafe.io/file-mode": "0400"}))["warnings"][0]
    assert "warnings" not in ask(pod({"raftsafe.io/file-mode": "0440"}, securityContext={"fsGroup": 5}))


KEY = '[{"path": "id", "format": "template", "template": "x", "mode": "0400"}, {"path": "app.env", "format": "env"}]'


@pytest.mark.parametrize(
    ("annotations", "spec", "word"),
    [
        ({"file-mode": "0400"}, {"securityContext": {"fsGroup": 999}}, "the user of its image"),
        (
            {"file-mode": "0600"},
            {"securityContext": {"runAsUser": 1000}, "containers": [user(999), user(1000)]},
            "c999 runs as user 999",
        ),
        ({"render": KEY}, {"containers": [user(65532), user(999)]}, "render: id 0400: only user 65532"),
        ({"render": KEY, "user": "999"}, {"containers": [user(999)]}, ""),
        ({"render": KEY, "user": "999"}, {}, ""),
        ({"render": KEY, "containers": "c65532"}, {"containers": [user(65532), user(999)]}, ""),
        ({"file-mode": "0400"}, {"securityContext": {"runAsUser": 1000}}, ""),
        ({"file-mode": "0400"}, {"containers": [user(0)]}, ""),
        ({"file-mode": "0440"}, {"containers": [user(999)]}, "fsGroup"),
        ({"file-mode": "0440"}, {"securityContext": {"fsGroup": 5}, "containers": [user(999)]}, ""),
        ({"file-mode": "0440", "file-group": "7"}, {"containers": [user(999)]}, ""),
        ({}, {"containers": [user(999)]}, ""),
    ],
)
def test_files_unreadable_by_a_container_cause_a_warning(annotations, spec, word):
    said = ask(pod({f"raftsafe.io/{name}": text for name, text in annotations.items()}, **spec)).get("warnings", [])
    assert [word in each for each in said] == [True] * bool(word), said
    assert all(len(each) < 256 for each in said)


@pytest.mark.parametrize("annotations", [{"raftsafe.io/file-mode": "0400"}, {"raftsafe.io/render": KEY}])
def test_a_file_that_no_container_can_read_denies_the_pod(annotations):
    assert "set raftsafe.io/user" in denial(pod(annotations, containers=[user(999)], securityContext={"fsGroup": 999}))


def test_root_sidecar_causes_a_warning():
    assert "runs as root" in ask(pod({"raftsafe.io/user": "0"}))["warnings"][0]


@pytest.mark.parametrize(
    ("spec", "remedy"),
    [
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirst"}, "dnsPolicy ClusterFirstWithHostNet"),
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}, None),
        ({"dnsPolicy": "Default"}, "dnsPolicy ClusterFirst"),
        ({"dnsPolicy": "ClusterFirst"}, None),
        ({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.1"]}}, "dnsPolicy ClusterFirst"),
        ({"dnsPolicy": "None", "hostNetwork": True}, "dnsPolicy ClusterFirstWithHostNet"),
        ({"dnsPolicy": "None", "dnsConfig": {"searches": ["cluster.local"]}}, None),
        ({"dnsPolicy": "None", "dnsConfig": {"searches": ["svc.prod.example.", "prod.example."]}}, None),
    ],
)
def test_pod_without_cluster_dns_gets_a_warning(spec, remedy):
    said = ask(pod(**spec)).get("warnings", [])
    assert [text.rpartition(": ")[2] for text in said] == ([remedy] if remedy else [])


@pytest.mark.parametrize(
    ("notify", "spec", "word"),
    [
        ("signal HUP nginx", {}, "shareProcessNamespace"),
        (
            "signal HUP /run/app.pid",
            {"shareProcessNamespace": True},
            "pid file /run/app.pid is not in a writable volume",
        ),
        ("signal HUP nginx", {"hostPID": True}, ""),
        ("signal HUP nginx", {"shareProcessNamespace": True, "containers": [user(1000)]}, "raftsafe.io/user"),
        ("signal HUP nginx", {"shareProcessNamespace": True, "containers": [user(1000), user(65532)]}, ""),
        ("signal HUP nginx", {"shareProcessNamespace": True, "securityContext": {"runAsUser": 1000}}, ""),
        ("signal HUP nginx", {"shareProcessNamespace": True}, ""),  # the image says who it runs as
        ("http POST http://127.0.0.1/reload", {}, ""),
    ],
)
def test_signal_that_cannot_reach_a_process_denies_the_pod(notify, spec, word):
    """Found out at the first rotation otherwise: the application goes on with the old password."""
    asked = pod({"raftsafe.io/notify": notify}, **spec)
    assert word in denial(asked) if word else ask(asked).keys() == {"uid", "allowed", "patch", "patchType"}


def test_warnings_fit_the_api_server_limits():
    many = [{"name": f"{n:03}{'x' * 300}", "csi": {"nodePublishSecretRef": {"name": "db"}}} for n in range(40)]
    warnings = ask(pod({"raftsafe.io/replace-secrets": "db"}, volumes=many))["warnings"]
    assert max(map(len, warnings)) <= 256 and sum(map(len, warnings)) <= 4096
    assert warnings[-1].startswith(f"and {40 - len(warnings) + 1} more warnings")


VAULT = "vault.hashicorp.com/agent-inject"


def test_injection_disables_vault_injector_for_the_pod():
    """It looks at this annotation. Otherwise both mount /vault/secrets, and the API server refuses the pod."""
    theirs = {VAULT: "1", f"{VAULT}-secret-db": "secret/db"}
    done = injected(pod(theirs))
    assert done["metadata"]["annotations"][f"{VAULT}-status"] == "injected"
    assert injected(done) == done, "a second pass changes nothing"
    both = injected(pod({**theirs, "raftsafe.io/path": "/run/secrets/raftsafe"}))
    assert f"{VAULT}-status" not in both["metadata"]["annotations"], "it has files of both, in two places"
    assert f"{VAULT}-status" not in injected(pod())["metadata"]["annotations"]


def test_denial_after_vault_injection_names_the_remedy():
    mounts = [{"name": "vault-secrets", "mountPath": "/vault/secrets"}]
    said = denial(pod({VAULT: "true"}, containers=[{"name": "web", "image": "w", "volumeMounts": mounts}]))
    assert "by Vault's injector: add the annotation vault.hashicorp.com/agent-inject-status: injected" in said


def test_vault_resources_are_parsed_as_kubernetes_quantities():
    theirs = {
        VAULT: "true",
        "vault.hashicorp.com/agent-limits-mem": "0.5G",
        "vault.hashicorp.com/agent-limits-cpu": ".5",
    }
    sidecar = injected(pod(theirs))["spec"]["initContainers"][0]
    assert sidecar["resources"]["limits"] == {"memory": "0.5G", "cpu": ".5"}
