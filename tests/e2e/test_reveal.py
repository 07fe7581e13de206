"""Who can read or compare a value, with and without strict reveal. It uses the installation of test_life.py."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator

import pytest

from ..lab.host import until
from .charts import manifests
from .charts.namespace import Namespace
from .documents import SAFE, STORE
from .steps import namespace

pytestmark = pytest.mark.skipif(not os.environ.get("RAFTSAFE_LAB"), reason="it needs the lab")

VALUE = "made-up-value"
OWN_ROLES = {
    "with-get": (["safesecrets", "safesecrets/value"], ["get"]),
    "with-get-and-create": (["safesecrets", "safesecrets/value"], ["get", "create"]),
    "read-only-wildcard": (["*"], ["get", "list", "watch"]),
}
REVEALS = {
    # role: (with --no-strict-reveal, by default)
    "cluster-admin": (True, True),
    "raftsafe-revealer": (True, True),
    "raftsafe-viewer": (False, False),
    "raftsafe-editor": (False, False),
    "raftsafe-operator": (False, False),
    "raftsafe-backup": (False, False),
    "with-get": (True, False),
    "with-get-and-create": (True, True),
    "read-only-wildcard": (True, False),
}


@pytest.fixture(scope="module")
def shop() -> Iterator[Namespace]:
    """A namespace with a secret, and a service account for each role that may also connect to the store."""
    with namespace() as space:
        space.put({"key": {"value": VALUE.encode()}})
        for name, (resources, verbs) in OWN_ROLES.items():
            rules = [{"apiGroups": ["raftsafe.io"], "resources": resources, "verbs": verbs}]
            space.create(manifests.named("Role", name, rules=rules) | {"apiVersion": "rbac.authorization.k8s.io/v1"})
        for role in REVEALS:
            space.create(manifests.named("ServiceAccount", role))
            kind = "--role" if role in OWN_ROLES else "--clusterrole"
            space.kubectl("create", "rolebinding", role, kind, role, "--serviceaccount", f"{space.name}:{role}")
        subjects = ("--group", f"system:serviceaccounts:{space.name}")
        space.lab.kubectl("-n", STORE, "create", "rolebinding", space.name, "--clusterrole=raftsafe-connect", *subjects)
        try:
            yield space
        finally:
            space.lab.kubectl("-n", STORE, "delete", "rolebinding", space.name)


def is_strict(space: Namespace) -> bool:
    return all(node["strict_reveal"] for node in until(space.store.healthy, "a healthy store", pause=2).values())


def switch(space: Namespace, strict: bool) -> None:
    if is_strict(space) == strict:
        return
    variable = f"SAFE_STRICT_REVEAL={json.dumps(strict)}"
    space.lab.kubectl("-n", STORE, "set", "env", "statefulset/safe", "--containers=node", variable)
    space.lab.kubectl("-n", STORE, "rollout", "status", "statefulset/safe", "--timeout=10m")
    assert is_strict(space) == strict


@pytest.fixture(scope="module")
def restored_afterwards(shop: Namespace) -> Iterator[None]:
    assert is_strict(shop)
    yield
    switch(shop, True)


@pytest.fixture(scope="module", params=[True, False], ids=["on", "off"])
def strict(request: pytest.FixtureRequest, shop: Namespace, restored_afterwards: None) -> bool:
    switch(shop, request.param)
    return bool(request.param)


def doctor_says_of(space: Namespace, role: str, check: str) -> dict[str, str]:
    """Run doctor with a kubeconfig of the role's service account, as a member of a team would."""
    config = json.loads(space.lab.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
    issuer = json.loads(space.lab.kubectl("get", "--raw", "/.well-known/openid-configuration"))["issuer"]
    token = space.kubectl("create", "token", role, "--audience", issuer, "--audience", "raftsafe-admin")
    config["users"][0]["user"] = {"token": token.strip()}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(config, file)
        file.flush()
        command = [*SAFE, "doctor", "-n", space.name, "--json"]
        env = os.environ | {"KUBECONFIG": file.name, "SAFE_DEV_MEMORY": str(space.lab.folder)}
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return next(each for each in json.loads(done.stdout)["checks"] if each["check"] == check)


@pytest.mark.parametrize("role", REVEALS)
def test_role(shop: Namespace, strict: bool, role: str) -> None:
    reveals = REVEALS[role][strict]
    as_role = ("--as-service-account", f"{shop.name}/{role}")
    read = shop.store.safe(*as_role, "get", f"{shop.name}/key", "--reveal", "--timeout", "60")
    assert (read.returncode, read.stdout) == ((0, VALUE) if reveals else (1, "")), read.stderr
    if strict and not reveals:
        assert "create" in read.stderr

    file = json.dumps({"secrets": {f"{shop.name}/key": {"value": VALUE}}})
    preview = shop.store.safe(*as_role, "apply", "-f", "-", "--dry-run", "--timeout", "60", stdin=file)
    assert ("unchanged" in preview.stdout) == reveals, preview.stdout + preview.stderr

    permitted = doctor_says_of(shop, role, "access")["what"].partition("not ")[0]
    assert ("reveal" in permitted) == reveals
    assert "unless" not in permitted
