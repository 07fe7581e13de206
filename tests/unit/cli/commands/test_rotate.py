"""The options for generated fields against a real admin API, and what doctor and the controller report."""

from types import SimpleNamespace

import pytest
import yaml

from raftsafe.cli.doctor.checks.rotations import rotations
from raftsafe.cli.run import run
from raftsafe.control.controller import trouble
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.model.api.answers import Holdup, Rotation, Secret, Sidecar

from ....fakes.answers import made
from ..leader import Leader

NAME = "payments/db"


@pytest.fixture
def do(safe, server, monkeypatch, capsys):
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)

    def typed(line, code=0):
        ended, said = run(line.split()), "".join(capsys.readouterr())
        assert ended == code, said
        return said

    return typed


def test_generate_alone_leaves_no_pattern_in_the_store(do, server):
    do(f"put {NAME} --generate key=bytes:32")
    assert server.node.store.get(NAME).rotation is None and len(server.node.value(NAME)["key"]) == 32
    assert "rotat" not in do(f"get {NAME}") and "safe patch" in do(f"rotate {NAME}", 1)
    assert f"hint: `safe put {NAME}`" in do(f"rotate {NAME}", 1)


def test_get_shows_a_rotation_that_is_in_its_canary(do, server):
    do(f"put {NAME} --generate key=bytes:32 --rotate-every 7d --canary")
    Leader(server.node, NAME).will_plan(is_blocked=True)
    do(f"rotate {NAME}", 3)
    assert "testing the new value in a canary" in do(f"get {NAME}")


@pytest.mark.parametrize("settings", ["--rotate-every 30d", "--overlap 1h", "--rotate-every 7d --overlap 1h"])
def test_a_field_that_does_not_rotate_is_named_by_rotate_now(do, server, settings):
    do(f"put {NAME} --generate key=bytes:32 {settings}")
    do(f"patch {NAME} --generate csrf=[0-9a-f]{{64}}")
    value = server.node.value(NAME)["csrf"]
    assert "were kept: csrf;" in do(f"rotate {NAME} --now") and server.node.value(NAME)["csrf"] == value


def test_a_user_who_cannot_read_also_learns_that_fields_may_not_rotate(do, server, make_safe):
    do(f"put {NAME} --generate key=bytes:32 --rotate-every 7d")
    server.node.authorizer.rights["system:serviceaccount:payments:api"] = {("update", "safesecrets", "*", "*")}
    writer = make_safe(server.url, token="workload-token")
    assert "any fields that the store does not generate were kept" in writer("rotate", NAME, "--now").error


def test_patch_adds_a_pattern_to_those_that_are_there(do, server):
    assert "less than 64 bits" in do(f"put {NAME} --generate pin=[0-9]{{4}} --rotate-every never --canary")
    do(f"patch {NAME} --field key --generate --rotate-every 7d")
    assert list(server.node.store.get(NAME).attributes.generate) == ["pin", "key"]
    assert "every 7d, through a canary" in do(f"get {NAME}")
    do(f"put {NAME} --field pin --field key --generate")
    assert "every 7d, through a canary" in do(f"get {NAME}")


@pytest.mark.parametrize(
    "options",
    [
        "--rotate-every 1d",
        "--generate --rotate-every 0d",
        "--generate --overlap 2027-01-01",
        "--generate --overlap 1h --show-generated",
        "--generate key=bytes:8 --show-generated",
        "--generate key=fixed --overlap 1h",
    ],
)
def test_options_that_cannot_work_send_nothing(do, server, options):
    do(f"put {NAME} {options}", 2)
    assert server.node.store.get(NAME) is None


def test_patch_can_replace_one_generated_field_by_another(do, server):
    do(f"put {NAME} --generate key=bytes:32 --generate salt=bytes:32 --rotate-every 7d")
    do(f"patch {NAME} --generate new=bytes:32 --rotate-every 7d --remove key")
    assert sorted(server.node.value(NAME)) == sorted(server.node.store.get(NAME).attributes.generate) == ["new", "salt"]


def test_overlap_is_refused_if_it_would_move_the_file_of_a_plain_secret(do):
    do(f"put {NAME} --generate --for payments/api")
    assert "--generate" in do(f"patch {NAME} --overlap 1h", 1)
    do(f"patch {NAME} --generate --rotate-every 7d")
    assert "into a directory" in do(f"patch {NAME} --overlap 1h", 1)
    do(f"patch {NAME} --overlap 1h --allow-suspicious")
    do(f"patch {NAME} --overlap 2h")
    assert "into a file" in do(f"patch {NAME} --overlap never", 1)


def test_dry_run_distinguishes_rotation_changes_from_window_changes(do, tmp_path):
    do(f"put {NAME} --generate key=bytes:32 --rotate-every 7d")
    (file := tmp_path / "file").write_text("secrets: {payments/db: {fields: {key: {generate: 'bytes:32'}}}}")
    said = do(f"apply -f {file} --dry-run")
    assert "rotate-every cleared" in said and "window" not in said


def test_rotate_at_a_quota_says_that_older_versions_are_gone(do, server):
    do(f"put {NAME} --generate key=bytes:32 --overlap 1h")
    do("quota set payments --bytes 1")
    said = do(f"rotate {NAME} --now")
    assert not server.node.store.get(NAME).history and "quota" in said and "remain" not in said


def test_oversized_pattern_is_reported_as_too_many_bytes(do):
    assert "more than 4096" in do(f"put {NAME} --generate key=bytes:65536", 2)


def test_seal_declares_the_fields_and_the_controller_reads_them(do):
    document = yaml.safe_load(do(f"seal {NAME} --generate key=bytes:32 --rotate-every 30d --overlap 1h --canary"))
    body = reconcile.declared_secret(document)
    assert "sealed" not in document["spec"]
    assert (body.generate, body.rotate_every, body.overlap, body.rotate_canary) == (
        {"key": "bytes:32"},
        "30d",
        "1h",
        True,
    )


def test_a_version_that_a_rotation_made_is_not_the_safesecrets_canary():
    spec, now = {"generate": {"key": "bytes:32"}, "canary": True}, "2027-01-01T00:00:00Z"
    resource = {"metadata": {"namespace": "a", "name": "b", "generation": 1}, "spec": spec}
    body = reconcile.declared_secret(resource)
    resource["status"] = reconcile.pending_status(resource, body, made(Secret, version=4))
    assert [reconcile.ready_condition(reconcile.applied_status(resource, each, now))["reason"] for each in (4, 5)] == [
        "Stored",
        "Canary",
    ]


def stuck():
    waiting = [Holdup(pod=pod, reason="disconnected") for pod in ("payments/api-1", "shop/web-1")]
    state = {"rotated_ms": 1, "next_ms": None, "step": "next", "until_ms": None, "overdue": True, "failure": ""}
    rotation = Rotation(**state, waiting=tuple(waiting), waiting_count=3)
    return made(Secret, name=NAME, rotation=rotation, overlap="1h", generate={"key": "bytes:32"})


def test_the_status_names_only_pods_of_its_own_namespace():
    message = reconcile.with_rotation({"metadata": {"namespace": "payments"}}, {}, stuck())["rotation"]["message"]
    assert (
        message.startswith("overdue") and "payments/api-1" in message and "web" not in message and "1 more" in message
    )


def test_pods_that_cannot_follow_get_a_warning():
    kinds = {"env": ("run", [NAME]), "once": ("init", ["*"]), "restarts": ("run", ["*"]), "classic": ("init", [])}
    sidecars = [
        made(
            Sidecar, namespace="payments", pod=pod, mode=mode, pinned=pinned, placed={NAME: 1}, connected=mode == "run"
        )
        for pod, (mode, pinned) in kinds.items()
    ]
    pods = [{"namespace": "payments", "name": pod} for pod in kinds]
    assert [each.pod for each in trouble.cannot_follow(pods, sidecars, [stuck()])] == ["env", "once"]
    late, unable = rotations(SimpleNamespace(generated=[stuck()], sidecars=sidecars, now_ms=2))
    assert "--force" in late.remedy and "each of payments/env, payments/once reads" in unable.what
