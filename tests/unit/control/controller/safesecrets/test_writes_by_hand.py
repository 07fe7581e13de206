"""Writes to a secret that a SafeSecret declares, and the values that Git may bring back, with a real admin API."""

import json

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.control.controller.safesecrets.reconcile import ready_condition
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.levels import Level
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.kube.reviews import User
from raftsafe.node.kube.safesecrets import SafeSecrets
from raftsafe.node.store.store import Store

pytestmark = pytest.mark.slow

NAME = "shop/db"
KEY = ("raftsafe.io", "safesecrets", "shop", "db")
CONTROL = "system:serviceaccount:raftsafe:safe-control"
GENERATE = {"key": "[a-z]{32}"}
EMERGENCY = "patch shop/db --field pw --no-canary"
at_both_levels = pytest.mark.parametrize(
    "_level", [pytest.param(each, marks=pytest.mark.level(each)) for each in (Level.ALWAYS_CANARY, Level.PLANS)]
)


class Git:
    """safe-control has its own identity, and the node asks the API server with the permissions of the manifests."""

    def __init__(self, api, server, store, monkeypatch):
        self.api, self.node, self.monkeypatch = api, server.node, monkeypatch
        self.reconciler = SecretReconciler(Api(in_cluster(*api.found)), store)
        self.node.authorizer.rights[CONTROL] = {("*", "*", "*", "*")}
        self.node_account = api.account("raftsafe/safe-node")
        object.__setattr__(self.node.services, "safesecret_specs", self._specs)

    async def _specs(self, names):
        folder, variables = self.node_account
        url = "https://{KUBERNETES_SERVICE_HOST}:{KUBERNETES_SERVICE_PORT}".format_map(variables)
        kube = KubeApi(url, folder / "ca.crt", folder / "token")
        try:
            return await SafeSecrets(kube, self.node.clock).specs(names)
        finally:
            await kube.close()

    def deploy(self, value, **spec):
        """Apply the manifest, and return the status of its Ready condition."""
        spec = {"sealed": seal(self.node.sealing.public, NAME, {"pw": value}), **spec}
        new = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret"}
        new["metadata"] = {"namespace": "shop", "name": "db"}
        self.api.cluster.put(*KEY[:2], (self.api.cluster.read(*KEY) or new) | {"spec": spec})
        return self.reconcile()

    def reconcile(self):
        async def authenticate(_token):
            return User(CONTROL)

        with self.monkeypatch.context() as patched:
            patched.setattr(self.node.authorizer, "authenticate", authenticate)
            self.reconciler.reconcile(NAME)
        resource = self.api.cluster.read(*KEY)
        return resource and ready_condition(resource["status"])["status"]

    def prune(self):
        self.api.cluster.delete(KEY)
        assert self.reconcile() is None

    def value(self, field="pw"):
        return self.node.value(NAME)[field]


@pytest.fixture
def git(api, server, store, monkeypatch):
    return Git(api, server, store, monkeypatch)


def test_write_that_would_be_reverted_is_refused_and_changes_nothing(git, safe):
    for value in (b"zero", b"one"):
        git.deploy(value, grants=["web"], generate=GENERATE)
    before = git.node.store.get(NAME)
    file = b"secrets: {shop/db: {fields: {pw: two}}}"
    for command, stdin in (
        ("put shop/db --from-env-file -", b"pw=two"),
        ("patch shop/db --field pw", b"two"),
        ("patch shop/db --field extra --no-canary", b"two"),
        ("patch shop/db --remove key", b""),
        ("patch shop/db --expires 1h", b""),
        ("apply -f -", file),
        ("apply -f - --dry-run", file),
        ("rollback shop/db", b""),
        ("grant shop/db shop/other", b""),
        ("revoke shop/db shop/web", b""),
        ("delete shop/db", b""),
        ("purge shop/db --yes", b""),
    ):
        done = safe(*command.split(), stdin=stdin)
        said = " ".join(done.error.split())
        assert done.code == 1 and "the SafeSecret shop/db" in said and "--no-canary" in said, (command, said)
        assert git.node.store.get(NAME) == before, command


@pytest.mark.parametrize("generate", [{}, GENERATE])
def test_emergency_command_of_the_hint_works(git, safe, generate):
    git.deploy(b"leaked", generate=generate)
    refused = safe("patch", NAME, "--field", "pw", stdin=b"fresh")
    _, *suggested = refused.error.split("`")[1].split()
    done = safe(*suggested, stdin=b"fresh")
    assert done.code == 0, done.error
    assert git.value() == b"fresh"


@pytest.mark.parametrize("namespace", ["shop", "other"])
def test_large_file_is_refused_for_one_declared_secret(git, safe, namespace):
    def apply(value):
        secrets = {f"{namespace}/s{number}": {"value": value} for number in range(20)}
        file = {"secrets": secrets | {NAME: {"fields": {"pw": value}}}}
        return safe("apply", "-f", "-", stdin=json.dumps(file).encode())

    git.deploy(b"one")
    assert apply("one").code == 0
    assert "the SafeSecret shop/db" in apply("two").error
    assert git.value() == b"one" and git.node.value(f"{namespace}/s0") == {"value": b"one"}


def test_write_that_lasts_is_accepted(git, safe):
    git.deploy(b"one", generate=GENERATE)
    for command, stdin in (
        ("patch shop/db --field pw", b"one"),
        ("rotate shop/db --now", b""),
        ("patch shop/db --field key", b"chosen"),
        ("grant shop/db shop/other", b""),
    ):
        done = safe(*command.split(), stdin=stdin)
        assert done.code == 0, (command, done.error)
    assert git.reconcile() == "True"
    assert git.value("key") == b"chosen" and git.node.store.get(NAME).grants == ("shop/other",)


@at_both_levels
@pytest.mark.parametrize("is_adopted", [False, True])
def test_emergency_value_lasts_until_git_has_another(git, safe, is_adopted, _level):
    if is_adopted:
        safe("put", NAME, "--field", "pw", stdin=b"leaked")
    git.deploy(b"leaked")
    assert safe(*EMERGENCY.split(), stdin=b"fresh").code == 0
    assert git.reconcile() == "False"
    git.prune()
    assert git.deploy(b"leaked") == "False" and git.value() == b"fresh"
    assert {each["type"] for each in git.api.cluster.read(*KEY)["status"]["conditions"]} == {"Ready", "Stalled"}

    assert git.deploy(b"fresh") == "True"
    assert git.deploy(b"wrong") == "True" and git.value() == b"wrong"
    assert git.deploy(b"leaked") == "False" and git.value() == b"wrong"
    assert git.deploy(b"fresh") == "True" and git.value() == b"fresh"


def test_emergency_value_outlasts_the_history(git, safe, store):
    git.deploy(b"leaked", generate=GENERATE)
    safe(*EMERGENCY.split(), stdin=b"fresh")
    git.reconcile()
    for _ in range(11):
        store.change("POST", f"/v1/secrets/{NAME}/rotate", {"now": True})
    assert git.reconcile() == "False" and git.value() == b"fresh"
    assert git.deploy(b"fresh", generate=GENERATE) == "True"


def push_out_history(git, **spec):
    for number in range(12):
        assert git.deploy(b"release-%d" % number, **spec) == "True"


@pytest.mark.parametrize("is_orphaned", [False, True])
def test_revert_to_a_leaked_value_is_refused_after_many_versions(git, safe, is_orphaned):
    git.deploy(b"leaked")
    if is_orphaned:
        git.prune()
    assert safe("patch", NAME, "--field", "pw", *["--no-canary"] * (not is_orphaned), stdin=b"fresh").code == 0
    push_out_history(git)
    assert git.deploy(b"leaked") == "False" and git.value() == b"release-11"

    assert safe(*EMERGENCY.split(), stdin=b"fresher").code == 0
    assert git.deploy(b"fresher") == git.deploy(b"other") == "True"
    assert git.deploy(b"release-11") == git.deploy(b"leaked") == "False"
    assert git.deploy(b"fresh") == "True" and git.value() == b"fresh"


def test_value_that_only_git_has_replaced_is_not_blamed_on_a_later_emergency(git, safe, store):
    git.deploy(b"leaked", generate=GENERATE)
    safe(*EMERGENCY.split(), stdin=b"fresh")
    git.deploy(b"fresh", generate=GENERATE)
    git.deploy(b"wrong", generate=GENERATE)
    for _ in range(12):
        store.change("POST", f"/v1/secrets/{NAME}/rotate", {"now": True})
    assert git.deploy(b"fresh", generate=GENERATE) == "True" and git.value() == b"fresh"


def test_undone_canaries_and_rollbacks_do_not_make_the_store_forget_a_leak(git, safe):
    git.deploy(b"leaked")
    safe(*EMERGENCY.split(), stdin=b"fresh")
    for number in range(6):
        git.deploy(b"wrong-%d" % number, canary=True)
        assert safe("rollout", "undo", NAME).code == 0
    git.prune()
    for _ in range(11):
        assert safe("rollback", NAME, "--to", str(git.node.store.get(NAME).version - 2)).code == 0
    assert git.deploy(b"leaked") == "False" and git.value() != b"leaked"


def test_secret_that_has_left_git_preserves_only_the_end_of_its_sealed_value(git, safe):
    git.deploy(b"sealed")
    git.prune()
    for number in range(15):
        assert safe("put", NAME, "--field", "pw", stdin=b"from-ci-%d" % number).code == 0
    record = git.node.store.get(NAME)
    assert [old.version for old in record.history] == [1, 2, *range(6, 16)]
    reopened = Store()
    reopened.adopt(reopened.load(git.node.store.capture()))
    assert reopened.get(NAME) == record
    # A deletion could lie in the gap, so a pod with a preserved version must not keep it.
    assert git.node.store.history_from(record, 2) == ()


def test_generated_value_returns_after_many_versions(git):
    git.deploy(b"one", generate=GENERATE)
    key = git.value("key")
    push_out_history(git)
    git.deploy(b"one", generate=GENERATE)
    assert git.value("key") == key


def test_history_keeps_its_limit_without_an_emergency(git, store):
    for number in range(12):
        git.deploy(b"release-%d" % number, generate=GENERATE)
        store.change("POST", f"/v1/secrets/{NAME}/rotate", {"now": True})
    assert len(git.node.store.get(NAME).history) == 10


def test_value_that_is_written_while_the_safesecret_is_gone_lasts(git, safe):
    git.deploy(b"leaked")
    git.prune()
    assert safe("put", NAME, "--field", "pw", stdin=b"fresh").code == 0
    assert git.deploy(b"leaked") == "False" and git.value() == b"fresh"


def test_write_is_accepted_and_lasts_if_the_node_cannot_read_the_safesecret(git, safe):
    git.deploy(b"leaked")
    git.node_account = git.api.account("shop/nobody")
    assert safe("put", NAME, "--field", "pw", stdin=b"fresh").code == 0
    assert git.reconcile() == "False" and git.value() == b"fresh"


def test_rollback_that_the_refusal_names_ends_a_false_alarm(git, safe):
    git.deploy(b"right")
    safe(*EMERGENCY.split(), stdin=b"hasty")
    git.reconcile()
    message = ready_condition(git.api.cluster.read(*KEY)["status"])["message"]
    assert safe(*message.split("`")[1].split()[1:]).code == 0
    assert git.reconcile() == "True" and git.value() == b"right"
    assert git.deploy(b"wrong") == git.deploy(b"right") == "True"


def test_emergency_during_a_canary_protects_both_of_its_values(git, safe):
    git.deploy(b"settled")
    assert git.deploy(b"tried", canary=True) == "Unknown"
    assert safe("put", NAME, "--field", "pw", "--no-canary", stdin=b"fresh").code == 0
    assert git.deploy(b"settled") == git.deploy(b"tried") == "False" and git.value() == b"fresh"


def test_hint_of_an_emergency_during_a_canary_keeps_the_leaked_value_out(git, safe):
    git.deploy(b"leaked")
    git.deploy(b"committed", canary=True)
    refused = " ".join(safe(*EMERGENCY.split(), stdin=b"fresh").error.split())
    _, *last_suggestion = refused.split("`")[-2].split()
    assert safe(*last_suggestion).code == safe(*EMERGENCY.split(), stdin=b"fresh").code == 0
    assert git.deploy(b"leaked") == "False" and git.value() == b"fresh"


@pytest.mark.parametrize("command", ["rotate shop/db --now", "rollout undo shop/db", "rollout promote shop/db"])
def test_command_during_a_canary_does_not_keep_git_from_reverting(git, safe, command):
    git.deploy(b"right", generate=GENERATE)
    git.deploy(b"wrong", generate=GENERATE, canary=True)
    safe(*command.split(), "--timeout", "1")
    assert git.deploy(b"right", generate=GENERATE) == "True" and git.value() == b"right"


@at_both_levels
@pytest.mark.parametrize("canary", [False, True])
def test_generated_value_returns_with_its_safesecret_or_its_field(git, canary, _level):
    spec = {"generate": GENERATE, "deletionPolicy": "Delete"}
    git.deploy(b"one", **spec)
    key = git.value("key")
    git.prune()
    assert git.node.store.get(NAME).deleted
    git.deploy(b"one", **spec)
    assert git.value("key") == key
    git.deploy(b"one")
    assert "key" not in git.node.value(NAME)
    git.deploy(b"one", canary=canary, **spec)
    assert git.value("key") == key


@at_both_levels
def test_value_for_later_leaves_pods_the_present_one(git, _level):
    git.deploy(b"present", grants=["web"])
    before = git.node.store.get(NAME)
    assert git.deploy(b"later", grants=["web"], notBefore="2098-01-01") == "False"
    assert git.node.store.get(NAME) is before
