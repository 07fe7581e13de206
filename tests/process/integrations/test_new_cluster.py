"""Types docs/new-cluster.md, with other names than its own, against two clusters and one database (clusters.py)."""

import contextlib
import re
import time
from collections import Counter

import pytest
import yaml

from .clusters import APPLICATION, APPLIER, NAMESPACE, SLOTS, Cluster, Database, kubeconfig, repeating
from .control_plane import control_plane
from .programs import ROOT, blocks, need, shell, until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

PAGE = "new-cluster.md"
GUIDE = (ROOT / "docs" / PAGE).read_text("utf-8")
OUR_NAMES = {"shop/db": f"{NAMESPACE}/ledger", "shop": NAMESPACE, "applier": APPLIER, "--replace": "--replace --yes"}
PERIOD_SECONDS = 6
PERIOD = f"{PERIOD_SECONDS}s"


def section(start):
    """Return the code blocks under the heading that starts with these words."""
    (heading,) = re.findall(rf"^## ({re.escape(start)}.*)", GUIDE, re.MULTILINE)
    return [re.sub("|".join(OUR_NAMES), lambda name: OUR_NAMES[name[0]], block) for block in blocks(PAGE, heading)]


class Move:
    """`old` has a login and a sealed value from Git, and a signing key that only its store has."""

    def __init__(self, stack, folder):
        self.stack, self.folder, self.database = stack, folder, Database()
        self.old, self.new, self.clusters = "north", "south", {}
        self.planes = {}
        for name in (self.old, self.new):
            (folder / name).mkdir()
            self.planes[name] = stack.enter_context(control_plane(folder / name))
        self.planes[self.old].install()
        self.kubeconfig = kubeconfig(folder / "kubeconfig", self.planes)
        self.start(self.old)
        self.sealed = self.type(f"""
            safe --context $old backup keygen recovery.key >&2
            printf licensed | safe --context $old seal {NAMESPACE}/license --field text --for '{NAMESPACE}/*'""").stdout

    def start(self, name):
        self.clusters[name] = self.stack.enter_context(Cluster(self.planes[name], self.database).serving())
        self.planes[name].token(NAMESPACE, "default")

    def type(self, *scripts):
        names = GUIDE.split("```sh\n")[1].partition("```")[0].replace("blue", self.old).replace("green", self.new)
        return shell("\n".join([names, *scripts]), self.folder, KUBECONFIG=self.kubeconfig)

    def swap(self):
        self.old, self.new = self.new, self.old

    def sync(self, name, *, period=None, **replicas):
        """Apply what is in Git, and wait until the store has it."""
        spec = {"generate": {"pass": "[a-z]{24}"}, "overlap": "1s", "applier": f"{NAMESPACE}/{APPLIER}"}
        spec |= {"grants": [f"{NAMESPACE}/*"]} | ({"rotateEvery": period} if period else {})
        objects = [{"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": "ledger"}}]
        objects[0]["spec"] = spec
        objects.append(yaml.safe_load(self.sealed))
        for app, count in replicas.items():
            template = {"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
            spec = {"replicas": count, "selector": {"matchLabels": {"app": app}}, "template": template}
            objects.append({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": app}, "spec": spec})
        (self.folder / "git.yaml").write_text(yaml.safe_dump_all(objects))
        kubectl = f"kubectl --context {name} -n {NAMESPACE}"
        self.type(f"{kubectl} apply -f git.yaml; {kubectl} wait --for condition=Ready safesecrets --all --timeout 60s")

    def files(self, name, secret):
        return self.clusters[name].fields(APPLICATION, secret)

    def wait_for_application(self, name):
        cluster = self.clusters[name]
        until(
            lambda: cluster.logs_in() and self.files(name, "cookie") and self.files(name, "license"),
            lambda: cluster.safe("get", f"{NAMESPACE}/ledger").out + cluster.safe("sidecars").out,
        )
        assert self.files(name, "license") == {"text": b"licensed"}

    def wait_for_rotation(self, name):
        """Wait until the store has retired the password and the signing key that are in use."""
        password, key = self.files(name, "ledger")["pass"], self.files(name, "cookie")["key"]
        until(
            lambda: password not in self.database.passwords and key not in self.files(name, "cookie").values(),
            lambda: self.clusters[name].safe("get", f"{NAMESPACE}/ledger").out,
        )

    def run_old_cluster(self, period):
        self.type(f"""safe --context $old put {NAMESPACE}/cookie --generate key=bytes:32 \
            --rotate-every {period} --overlap 1s --for {NAMESPACE}/{APPLICATION}""")
        self.sync(self.old, period=period, **{APPLIER: 1, APPLICATION: 1})
        self.wait_for_application(self.old)

    def pause(self):
        pause, check = section("1.")
        assert self.type(check).stdout.split() == [f"{NAMESPACE}/cookie", f"{NAMESPACE}/ledger"]
        self.sync(self.old)
        self.type(pause)
        until(lambda: self.type(check).stdout == "paused\n", lambda: self.type(check).stdout)

    def install_new(self):
        self.type(*section("2."))
        self.planes[self.new].install()
        self.start(self.new)

    def hand_over(self):
        self.type(*section("5."), f"safe --context $new rollout status {NAMESPACE}/ledger --wait")
        until(lambda: self.clusters[self.new].fields(APPLIER, "ledger"), lambda: "the new applier has no files")
        assert APPLIER not in self.clusters[self.old].workloads

    def finish(self, oracle):
        oracle.live.remove(self.old)
        self.type(f"kubectl --context $old -n {NAMESPACE} scale deployment/{APPLICATION} --replicas 0")
        until(lambda: not self.clusters[self.old].workloads, lambda: "the old application still runs")
        self.sync(self.new, period=PERIOD)
        self.type(*section("6."))
        self.wait_for_rotation(self.new)


class Oracle:
    """The application of each live cluster must log in, and accept the signatures of the other."""

    def __init__(self, move):
        self.move, self.live, self.logins, self.failures = move, [move.old], Counter(), Counter()

    def check(self):
        live = list(self.live)
        faults = [f"{name} cannot log in" for name in live if not self.move.clusters[name].logs_in()]
        if len(live) == 2:
            first, second = (self.move.files(name, "cookie") for name in live)
            for signer, reader in ((first, second), (second, first)):
                if signer.get("key", b"") not in (reader.get(f"key{slot}") for slot in SLOTS):
                    faults.append("a signature is rejected")
        if live == self.live:
            self.logins.update(live)
            self.failures.update(faults)


@pytest.fixture
def move(tmp_path):
    need("jq")
    with contextlib.ExitStack() as stack:
        yield Move(stack, tmp_path)


def test_both_clusters_log_in_throughout_a_move_and_the_move_back(move):
    move.run_old_cluster(PERIOD)
    oracle = Oracle(move)
    with repeating(oracle.check, 0.05):
        move.wait_for_rotation(move.old)
        move.type("safe --context $old backup save early.backup")
        move.pause()
        move.install_new()
        early = move.type("safe --context $new backup restore early.backup --dry-run").stderr
        assert f"with old values of {NAMESPACE}/cookie, {NAMESPACE}/ledger\n" in early
        warning = move.type(*section("3.")).stderr
        assert f"in only one cluster for {NAMESPACE}/ledger\n" in warning and "scheduled" not in warning
        move.sync(move.new, **{APPLIER: 0, APPLICATION: 1})
        move.wait_for_application(move.new)
        oracle.live.append(move.new)
        time.sleep(PERIOD_SECONDS + 2)
        move.hand_over()
        move.finish(oracle)

        move.swap()
        move.pause()
        move.type(*section("3."))
        move.hand_over()
        move.sync(move.new, **{APPLICATION: 1})
        move.wait_for_application(move.new)
        oracle.live.append(move.new)
        move.finish(oracle)
    assert not oracle.failures and min(oracle.logins[name] for name in move.clusters) > 50


def test_a_cluster_filled_from_git_is_repaired_and_follows_a_leak(move):
    move.run_old_cluster("30d")
    move.pause()
    move.install_new()
    old, new = move.clusters[move.old], move.clusters[move.new]
    move.sync(move.new, **{APPLIER: 1, APPLICATION: 1})
    until(new.logs_in, lambda: "the new applier has not applied its own password")
    assert not old.logs_in()

    move.type(*section("3."), f"safe --context $new rollout status {NAMESPACE}/ledger --wait")
    move.sync(move.new, **{APPLIER: 0})
    until(lambda: APPLIER not in new.workloads, lambda: "the new applier still runs")
    assert old.logs_in() and new.logs_in() and move.files(move.old, "cookie") == move.files(move.new, "cookie")

    for _ in ("before the hand-over", "after it"):
        leaked = move.files(move.old, "ledger")["pass"]
        move.type(*section("Change a value"))
        until(lambda: old.logs_in() and new.logs_in(), lambda: new.safe("get", f"{NAMESPACE}/ledger").out)
        assert leaked not in move.database.passwords
        move.hand_over()
        assert old.logs_in() and new.logs_in()
        move.swap()
