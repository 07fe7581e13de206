"""What the commands say about a password that was replaced, against a real admin API."""

import json

import pytest

from raftsafe.sidecar.wire.messages import Report

pytestmark = pytest.mark.slow

NAME, LEAKED = "payments/db", b"set-by-hand"
WARNING = "brings back a retired or replaced value in password"
MANIFEST = json.dumps({"secrets": {NAME: {"fields": {"password": LEAKED.decode()}, "allow-suspicious": True}}}).encode()


@pytest.fixture
def do(safe, server):
    """Run a command on a secret whose password was imported, and is generated from version 2."""

    def run(line, stdin=b"", code=0):
        result = safe(*line.replace("NAME", NAME).split(), stdin=stdin)
        assert result.code == code, result.text + result.error
        assert LEAKED.decode() not in result.text + result.error
        return result.text + result.error

    run("put NAME --field password --for payments/*", LEAKED)
    run("patch NAME --generate password=[a-z]{20} --rotate-every 30d --overlap 1h")
    run("patch NAME --applier payments/applier")
    assert server.node.value(NAME)["password"] == LEAKED
    return run


@pytest.mark.parametrize("rotations", [(), ("--now",), ("--now", "--force")])
@pytest.mark.parametrize(
    "line",
    [
        "rollback NAME --to 1",
        "put NAME --field password",
        "patch NAME --field password",
        "apply -f -",
        "apply -f - --dry-run",
    ],
)
def test_write_warns_only_if_its_password_was_replaced(do, line, rotations):
    for option in rotations:
        do(f"rotate NAME {option}")
    assert (WARNING in do(line, MANIFEST if "apply" in line else LEAKED)) == bool(rotations)


def test_new_password_causes_no_warning(do):
    do("rotate NAME --now")
    assert WARNING not in do("patch NAME --field password", b"never used")


def test_dry_run_confirms_no_old_password_to_a_caller_who_may_not_read(do, safe, server):
    do("rotate NAME --now")
    server.node.authorizer.rights["system:serviceaccount:payments:api"] = {("*", "safesecrets", "payments", "*")}
    (safe.folder / "token").write_text("workload-token")
    assert WARNING not in do("apply -f - --dry-run", MANIFEST)


@pytest.mark.parametrize("rotations", [0, 1, 12])
def test_restore_warns_even_if_the_password_has_left_the_history(do, tmp_path, rotations):
    do(f"backup keygen {tmp_path}/key")
    do(f"backup save {tmp_path}/backup")
    do("patch NAME --field host", b"db")
    for _ in range(rotations):
        do("rotate NAME --now")
        do("rotate NAME --force")
    for option in ("--dry-run", "--yes"):
        assert (WARNING in do(f"backup restore {tmp_path}/backup --replace {option}")) == bool(rotations)


@pytest.mark.parametrize(
    ("line", "warns"),
    [("put NAME --field password", True), ("patch NAME --field host", False)],
)
def test_undo_warns_if_the_canary_had_replaced_the_password(do, line, warns):
    do("patch NAME --overlap never --allow-suspicious")
    do("rotate NAME --force")
    do(f"{line} --canary", b"new")
    assert (WARNING in do("rollout undo NAME")) == warns


def test_undelete_does_not_bring_back_a_replaced_password(do):
    for line in ("rotate NAME --now", "delete NAME", "undelete NAME"):
        do(line)
    assert "applications get nothing yet" in do("get NAME")


@pytest.mark.parametrize(("option", "restarts", "code"), [("--now", True, 3), ("--now", False, 0), ("", True, 3)])
def test_rollout_waits_for_the_restart_of_a_pod_whose_login_has_ended(do, server, option, restarts, code):
    do(f"rotate NAME {option}")
    do("rotate NAME --force")
    sidecar = {"pinned": frozenset([NAME]), "tries_at_startup": restarts}
    server.node.sidecars.add("api-0", {NAME: 3}, report=Report(started={NAME: 2}), **sidecar)
    said = do("rollout status NAME --wait --timeout 0.2", code=code)
    assert ("whose login has ended" in said) == bool(option)
    assert ("has not made its new value current yet" in said) == (not option)


def test_healthy_rotation_does_not_say_that_a_login_may_have_ended(do):
    do("rotate NAME")
    assert do("get NAME").strip().endswith("applications keep version 2")
    do("rotate NAME --now")
    assert "may have ended" in do("get NAME")


@pytest.mark.parametrize("option", ["", "--now"])
def test_doctor_says_that_a_login_may_have_ended_only_if_the_waiting_version_drops_it(do, safe, option):
    do("revoke NAME payments/*")
    do(f"rotate NAME {option}")
    report = safe("doctor", "--json").text
    assert "applications keep version 2" in report and ("may have ended" in report) == bool(option)
