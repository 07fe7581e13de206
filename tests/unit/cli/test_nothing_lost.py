"""No ordinary write loses a field, a setting or a newer value in passing."""

import base64
import json

import pytest

from raftsafe.model.levels import Level

from ..node.api.rig import ADMIN

NAME = "shop/db"
LATER = "2098-01-01"


@pytest.fixture
def run(safe, server):
    """Return a function that types a command, which must succeed."""

    def run(line, value=""):
        done = safe(*line.split(), stdin=value.encode())
        assert done.code == 0, done.error
        return done

    return run


@pytest.fixture
def refused(safe, server):
    """Return a function that types a command, which must fail and change nothing, and returns its error."""

    def refused(line, value=""):
        before = server.node.store.get(NAME)
        done = safe(*line.split(), stdin=value.encode())
        assert done.code == 1 and server.node.store.get(NAME) is before, done.error
        return done.error

    return refused


def declared(**spec):
    return json.dumps({"secrets": {NAME: spec}})


def manifest(password):
    data = {"password": base64.b64encode(password.encode()).decode()}
    return json.dumps({"kind": "Secret", "metadata": {"name": "db", "namespace": "shop"}, "data": data})


def settings(server):
    return server.node.store.get(NAME).attributes


# Fields and settings


def test_put_removes_a_field_only_if_its_input_is_the_whole_secret(run, refused, server):
    run(f"put {NAME} --from-json -", '{"url": "db", "password": "old"}')
    for options in ("--field password", "", "--field password --generate"):
        error = refused(f"put {NAME} {options}", "" if "generate" in options else "new")
        assert "url" in error and f"safe patch {NAME} --remove" in error
    assert run(f"put {NAME} --from-env-file -", "password=new").error == ""
    assert server.node.value(NAME) == {"password": b"new"}


def test_store_keeps_the_fields_for_a_user_who_may_not_read(run, refused, server):
    run(f"put {NAME} --from-json -", '{"url": "db", "password": "old"}')
    server.node.authorizer.rights[ADMIN] = {(verb, "safesecrets", "*", "*") for verb in ("create", "update")}
    assert "would remove url" in refused(f"put {NAME} --field password", "new")
    run(f"put {NAME} --from-json -", '{"password": "new"}')
    run(f"put {NAME} --field password", "newer")


def test_put_keeps_the_settings_that_it_omits(run, server):
    run(
        f"put {NAME} --generate key=[a-z]{{32}} --rotate-every 30d --overlap 1h --not-before 2020-01-01 --expires {LATER}"
    )
    before = settings(server)
    run(f"put {NAME} --field key", "chosen")
    assert settings(server) == before and set(server.node.value(NAME).values()) == {b"chosen"}
    run(f"put {NAME} --generate key=[a-z]{{32}} --rotate-every 7d --keep-window")
    assert (settings(server).overlap, settings(server).window) == ("1h", before.window)
    run(f"put {NAME} --generate key=[a-z]{{32}} --overlap never --expires never")
    assert (settings(server).overlap, settings(server).rotate_every, settings(server).expires_ms) == (None, "7d", None)


def test_repeated_put_does_not_replace_the_values_of_an_overlap(run, refused, server):
    line = f"put {NAME} --generate key=bytes:32 --rotate-every 30d --overlap 1h --for shop/web"
    run(line)
    before = server.node.value(NAME)["key"]
    for repeated in (line, f"{line} --canary", f"put {NAME} --generate key=bytes:32 --rotate-every 7d"):
        assert f"safe rotate {NAME}" in refused(repeated)
    run(f"{line} --allow-suspicious")
    assert server.node.value(NAME)["key"] != before


@pytest.mark.parametrize("verb", ["put", "patch"])
def test_value_by_hand_does_not_replace_the_values_of_an_overlap(run, refused, server, verb):
    run(f"put {NAME} --generate key=[a-z]{{32}} --overlap 1h --for shop/web")
    assert f"safe rotate {NAME}" in refused(f"{verb} {NAME} --field key", "chosen")
    assert f"safe rotate {NAME}" in refused(f"{verb} {NAME} --field key --generate")
    run(f"{verb} {NAME} --field key --allow-suspicious", "chosen")
    run(f"{verb} {NAME} --field key", "chosen")  # a repetition
    run(f"patch {NAME} --field key --overlap never", "another")
    assert server.node.value(NAME) == {"key": b"another"}


def test_patch_does_not_move_the_file_that_pods_read(run, refused, server):
    run(f"put {NAME} --for shop/web", "password")
    assert "into a directory" in refused(f"patch {NAME} --field user", "joe")
    assert "into a directory" in refused(f"patch {NAME} --generate value=[a-z]{{32}} --overlap 1h")
    run(f"patch {NAME} --field user --allow-suspicious", "joe")
    assert "into a file" in refused(f"patch {NAME} --remove user")
    run(f"revoke {NAME} shop/web")
    run(f"patch {NAME} --remove user")
    assert server.node.value(NAME) == {"value": b"password"}


def test_mistyped_expiry_does_not_take_the_secret_from_pods(run, refused, server):
    run(f"put {NAME} --for shop/web", "old")
    expired = declared(value="old", expires="2020-01-01")
    for line, value in (
        (f"patch {NAME} --expires 2020-01-01", ""),
        (f"patch {NAME} --field value --expires 2020-01-01", "new"),
        ("apply -f -", expired),
        ("apply -f - --dry-run", expired),
    ):
        assert "is in the past" in refused(line, value)
    run(f"patch {NAME} --expires 2020-01-01 --allow-suspicious")
    run("apply -f -", declared(value="old", expires="2020-01-01", **{"for": ["shop/web", "shop/job"]}))
    assert set(server.node.store.get(NAME).grants) == {"shop/web", "shop/job"}


def test_put_of_two_files_does_not_store_only_the_last(safe, server, tmp_path):
    for name in ("crt", "key"):
        (tmp_path / name).write_text(name)
    done = safe("put", NAME, "--file", str(tmp_path / "crt"), "--file", str(tmp_path / "key"))
    assert done.code == 2 and "--file is given more than once" in done.error and server.node.store.get(NAME) is None


def test_put_with_times_prints_one_line(run):
    done = run(f"put {NAME} --generate --overlap 1.5s --not-before 1h --expires 30d")
    assert (done.text.count("\n"), done.error) == (1, "")


def test_new_value_is_not_born_expired(run, refused, server):
    run(f"put {NAME} --from-json -", '{"a": "old", "b": "old"}')
    run(f"patch {NAME} --expires 2020-01-01")
    run(f"patch {NAME} --remove b")
    run("apply -f -", declared(fields={"a": "old"}))
    for line in (f"put {NAME} --field a", f"put {NAME} --field a --keep-window", f"patch {NAME} --field a"):
        assert "has expired" in refused(line, "new")
    assert "has expired" in refused("apply -f - --dry-run", declared(fields={"a": "new"}))
    run(f"put {NAME} --field a --expires never", "new")
    assert settings(server).expires_ms is None


def test_write_does_not_revive_the_grants_of_a_deleted_secret(run, refused, server):
    run(f"put {NAME} --for other/web", "old")
    run(f"delete {NAME}")
    assert "safe undelete" in refused(f"put {NAME}", "new")
    assert "safe undelete" in refused("apply -f -", declared(value="new"))
    run(f"put {NAME} --for shop/web", "new")
    assert server.node.store.get(NAME).grants == ("shop/web",)


# Scheduled values


def test_scheduled_value_leaves_pods_the_present_one(run, refused, server):
    run(f"put {NAME} --for shop/web", "present")
    for line in ("put {} --not-before {}", "patch {} --field value --not-before {}", "patch {} --not-before {}"):
        assert "canary" in refused(line.format(NAME, LATER), "later")
    for value in ("present", "later"):
        assert "canary" in refused("apply -f -", declared(value=value, **{"not-before": LATER}))
    run(f"put {NAME} --not-before {LATER} --canary", "later")
    assert server.node.store.get(NAME).settled().version == 1
    assert "would lose" in refused(f"patch {NAME} --not-before 1h")  # it would apply to the present value too
    run(f"put {NAME} --canary", "urgent")
    assert settings(server).not_before_ms is None


# Rollbacks


def test_rollback_after_a_rotation_with_overlap_names_the_version_before_it(run, refused, server):
    run(f"put {NAME} --generate key=[a-z]{{32}} --overlap 1h")
    first = server.node.value(NAME)
    run(f"rotate {NAME}")
    run(f"rotate {NAME} --force")
    run(
        f"patch {NAME} --field key", server.node.value(NAME)["key"].decode()
    )  # it ends the overlap, as the last step does
    assert len(set(server.node.value(NAME).values())) == 1
    run(refused(f"rollback {NAME}").rpartition(": safe ")[2])
    assert server.node.value(NAME)["key"] == first["key"]


def test_rollback_after_an_undo_fails(run, refused):
    run(f"put {NAME}", "good")
    run(f"put {NAME} --canary", "wrong")
    run(f"rollout undo {NAME}")
    assert "--to" in refused(f"rollback {NAME}")


# Imports


@pytest.mark.level(Level.ALWAYS_CANARY)  # also in a store that can still be rolled back
@pytest.mark.parametrize("patches", [1, 12])
def test_repeated_import_does_not_bring_a_replaced_password_back(run, refused, server, patches):
    run("apply -f -", manifest("revoked"))
    for number in range(patches):
        run(f"patch {NAME} --field password", f"current-{number}")
    for options in ("", "--dry-run"):
        error = refused(f"apply -f - {options}", manifest("revoked"))
        assert "--allow-suspicious" in error and "revoked" not in error
    run("apply -f -", manifest(f"current-{patches - 1}"))
    run("apply -f - --allow-suspicious", manifest("revoked"))
    assert server.node.value(NAME) == {"password": b"revoked"}


@pytest.mark.parametrize("change", ["--field url", "--generate password=[a-z]{32} --rotate-every 30d"])
def test_repeated_import_does_not_remove_a_later_field_or_rotation(run, refused, change):
    run("apply -f -", manifest("first"))
    run(f"patch {NAME} {change}", "db" if "url" in change else "")
    refused("apply -f -", manifest("first"))


def test_pipeline_changes_and_reverts_a_value_with_manifests(run, server):
    for password in ("first", "second", "first", "second"):
        run("apply -f -", manifest(password))
        assert server.node.value(NAME) == {"password": password.encode()}
    run(f"patch {NAME} --field password", "by hand")
    run("apply -f -", manifest("third"))
    authors = {version["author"]["name"] for version in json.loads(run(f"history {NAME} --json").text)["versions"]}
    assert authors == {ADMIN}
