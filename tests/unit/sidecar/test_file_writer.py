"""Which changes leave a pod with an older version in use, so that it holds up a rotation until it is recreated."""

from types import SimpleNamespace

import pytest

from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.settings.replacement import Item, Replacement, VariableSource, Volume, VolumeSource
from raftsafe.sidecar.wire.messages import Secret

DB, OTHER = "shop/db", "shop/other"
IDLE = {"host": b"db", "password.previous": b"a", "password": b"a", "password.next": b"a"}
NEXT = IDLE | {"password.next": b"b"}
PREVIOUS = NEXT | {"password": b"b"}
PASSWORD, HOST = VariableSource(0, "PASSWORD", DB, "password"), VariableSource(0, "HOST", DB, "host")
ALL_KEYS = Volume((VolumeSource(DB, 0o644),))
ONE_KEY = Volume((VolumeSource(DB, 0o644, items=(Item("password", "password", 0o644),)),))


def started_after(root, *changes, variables=(), volume=None, **env):
    """Start a pod with version 1 of both secrets, write each change, and return the older versions that it reports."""
    if variables or volume:
        volumes, containers = {"db": volume} if volume else {}, {"web": variables} if variables else {}
        env["SAFE_REPLACE"] = replacement.unparse(Replacement(f"{root}/files", (DB, OTHER), volumes, containers))
    (root / "all").mkdir()
    settings = load(
        {"SAFE_NODES": "localhost:1", "SAFE_CA_FILE": "/ca", "SAFE_TOKEN_FILE": "/t", "SAFE_TARGET": f"{root}/all"}
        | env
    )
    writer = FileWriter(SimpleNamespace(on_written=lambda *_: None, on_report=lambda _: None), settings, lambda: 0.5)
    writer.recover()
    for version, change in enumerate([{DB: IDLE, OTHER: {"key": b"k"}}, *changes], 1):
        secrets = {name: fields and Secret(name, version, version, fields) for name, fields in change.items()}
        writer.write(FilesUpdate(secrets, version, True, {DB: 1, OTHER: 1}), "shop")
    writer.cancel()
    return writer.usage("shop").started


@pytest.mark.parametrize(
    ("pod", "in_use"),
    [
        ({"SAFE_ENV": "db:password"}, 2),
        ({"SAFE_ENV": "db:password", "SAFE_NOTIFY": "restart"}, 2),
        ({"SAFE_ENV": "db:password", "SAFE_RENDER": "db.json=json:db"}, 2),
        ({"variables": (PASSWORD,)}, 2),
        ({"variables": (PASSWORD,), "volume": ALL_KEYS}, 2),
        ({"volume": ONE_KEY._replace(pinned=True)}, 2),
        ({"volume": ALL_KEYS._replace(pinned=True, required_paths=("password",))}, 2),
        # These may have read the password from its file, once.
        ({"SAFE_ENV": "db:host"}, 2),
        ({"variables": (HOST,), "volume": ALL_KEYS}, 2),
        # These may get `password.next` at startup.
        ({"SAFE_ENV": "db:*"}, 1),
        ({"SAFE_ENV": "db:password", "SAFE_RENDER": "db.json=json:db", "SAFE_NOTIFY": "restart"}, 1),
        ({"SAFE_NOTIFY": "restart"}, 1),
        ({"variables": (VariableSource(0, "", DB),)}, 1),
        ({"volume": ALL_KEYS._replace(pinned=True, required_paths=("password", "password.next"))}, 1),
        ({"volume": ALL_KEYS._replace(pinned=True)}, 1),
    ],
)
async def test_pod_follows_a_rotation_until_a_step_changes_what_it_read_at_startup(tmp_path, pod, in_use):
    assert started_after(tmp_path, {DB: NEXT}, {DB: PREVIOUS}, **pod) == {DB: in_use}


async def test_pod_that_cannot_see_the_password_holds_up_no_step(tmp_path):
    assert started_after(tmp_path, {DB: NEXT}, {DB: PREVIOUS}, variables=(HOST,)) == {}


@pytest.mark.parametrize("notify", ["", "restart"])
async def test_password_stays_in_use_while_another_secret_of_the_variables_is_withdrawn(tmp_path, notify):
    variables = (PASSWORD, VariableSource(1, "KEY", OTHER, "key"))
    started = started_after(tmp_path, {OTHER: None}, {DB: PREVIOUS}, variables=variables, SAFE_NOTIFY=notify)
    assert started == {DB: 1, OTHER: 1}
