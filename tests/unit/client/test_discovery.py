"""Finding the store through the environment or this user's `safe dev`, but never through another user's files."""

import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.client.connection import ClusterOptions
from raftsafe.client.discovery import find
from raftsafe.client.errors import USAGE, ClientError
from raftsafe.dev import claims

UID = os.getuid()


@pytest.fixture
def files(tmp_path: Path) -> Path:
    (tmp_path / "ca.pem").write_text("pem")
    (tmp_path / "token").write_text("ey.token.x\n")
    return tmp_path


def env(files: Path, server: str) -> dict[str, str]:
    return {"SAFE_SERVER": server, "SAFE_CA_FILE": str(files / "ca.pem"), "SAFE_TOKEN_FILE": str(files / "token")}


def dev(tmp_path: Path, mode: int = 0o700) -> Path:
    folder = tmp_path / f"raftsafe-dev-{UID}"
    folder.mkdir()
    (folder / "ca.pem").write_text("pem")
    (folder / "token").write_text("dev-token")
    (folder / "viewer").write_text("viewer-token")
    client = {
        "servers": ["https://127.0.0.1:8501"],
        "ca_file": str(folder / "ca.pem"),
        "token_file": "token",
        "contexts": {"safe-dev-viewer": str(folder / "viewer")},
    }
    (folder / "client.json").write_text(json.dumps(client))
    folder.chmod(mode)
    return folder


def test_environment_variables_select_the_store(files: Path):
    found = find(env(files, "https://a:8500, https://b:8500/,"), UID, files)
    assert found.servers == ("https://a:8500", "https://b:8500")
    assert found.ca_file == files / "ca.pem"
    assert found.token() == "ey.token.x"


def test_the_token_is_read_at_each_call(files: Path):
    found = find(env(files, "https://a:8500"), UID, files)
    assert found.token() == "ey.token.x"
    (files / "token").write_text("renewed")
    assert found.token() == "renewed"


def test_a_token_file_must_be_utf_8(files: Path):
    (files / "token").write_text("ey.token.y\r\n", "utf-8-sig")
    assert find(env(files, "https://a:8500"), UID, files).token() == "ey.token.y"
    (files / "token").write_text("ey.token.y\r\n", "utf-16")
    with pytest.raises(ClientError, match="not UTF-8"):
        find(env(files, "https://a:8500"), UID, files).token()


@pytest.fixture
def sock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A listening socket, named relative to the folder: paths of sockets are short."""
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as bound:
        bound.bind("admin.sock")
        bound.listen()
        yield tmp_path / "admin.sock"


def test_the_socket_of_the_pod_is_found(sock: Path, monkeypatch: pytest.MonkeyPatch):
    for named, default in (({"SAFE_ADMIN_SOCKET": str(sock)}, Path("/nowhere")), ({}, sock)):
        monkeypatch.setattr("raftsafe.client.discovery.SOCKET", default)
        found = find(named, UID, sock.parent)
        assert found.socket == sock and found.token() == "" and found.servers == ("http://localhost",)


def test_a_named_store_comes_before_the_socket(files: Path, sock: Path):
    found = find({**env(files, "https://a:8500"), "SAFE_ADMIN_SOCKET": str(sock)}, UID, files)
    assert found.socket is None and found.token()


def test_untrusted_sockets_are_refused(sock: Path, files: Path):
    find({"SAFE_ADMIN_SOCKET": str(sock)}, 0, files)  # root of the pod
    for path, uid in ((sock, UID + 1), (files / "missing", UID), (files / "token", UID), (files, UID)):
        with pytest.raises(ClientError) as caught:
            find({"SAFE_ADMIN_SOCKET": str(path)}, uid, files)
        assert caught.value.exit_code == USAGE and caught.value.hint


@pytest.mark.parametrize(
    "url", ["http://a:8500", "a:8500", "https://", "https://u:p@a:1", "https://a:1/v1", "https://a:x"]
)
def test_invalid_server_urls_are_refused(files: Path, url: str):
    with pytest.raises(ClientError) as caught:
        find(env(files, url), UID, files)
    assert caught.value.exit_code == USAGE and caught.value.hint


@pytest.mark.parametrize("content", [b"", b"two words", b"\xff\xfe", b"a\nb", b"x" * 20_000])
def test_a_file_that_holds_no_token_is_refused_without_its_content(files: Path, content: bytes):
    (files / "token").write_bytes(content)
    with pytest.raises(ClientError) as caught:
        find(env(files, "https://a:8500"), UID, files).token()
    assert caught.value.exit_code == USAGE
    if content:
        assert content.decode("latin-1") not in caught.value.message + caught.value.hint


def test_missing_files_and_settings_are_usage_errors(files: Path):
    for change in ({"SAFE_TOKEN_FILE": ""}, {"SAFE_CA_FILE": str(files / "absent")}, {"SAFE_SERVER": " , "}):
        with pytest.raises(ClientError) as caught:
            find({**env(files, "https://a:8500"), **change}, UID, files)
        assert caught.value.exit_code == USAGE
    (files / "token").unlink()
    with pytest.raises(ClientError, match="cannot be read"):
        find(env(files, "https://a:8500"), UID, files).token()


def test_running_safe_dev_is_found(tmp_path: Path):
    folder = dev(tmp_path)
    found = find({}, UID, tmp_path)
    assert found.servers == ("https://127.0.0.1:8501",)
    assert found.ca_file == folder / "ca.pem"
    assert found.token() == "dev-token"


def test_environment_takes_precedence_over_safe_dev(files: Path):
    dev(files)
    assert find(env(files, "https://real:8500"), UID, files).servers == ("https://real:8500",)


@pytest.mark.parametrize("key", ["SAFE_TOKEN_FILE", "SAFE_CA_FILE"])
def test_incomplete_environment_does_not_fall_back_to_safe_dev(files: Path, key: str):
    dev(files)
    with pytest.raises(ClientError, match=f"{key} is set, but SAFE_SERVER is not") as caught:
        find({key: str(files / "token")}, UID, files)
    assert caught.value.exit_code == USAGE
    assert find({key: ""}, UID, files).token() == "dev-token"


def test_context_selects_an_identity_of_safe_dev(files: Path):
    viewer = ClusterOptions(context="safe-dev-viewer", explicit=True)
    with pytest.raises(ClientError, match="you have no `safe dev` running"):
        find({"KUBECONFIG": "/k"}, UID, files, viewer)
    dev(files)
    found = find({"KUBECONFIG": "/k"}, UID, files, viewer)
    assert found.token() == "viewer-token" and found.servers == ("https://127.0.0.1:8501",)
    with pytest.raises(ClientError, match="no context with that name") as caught:
        find({}, UID, files, ClusterOptions(context="safe-dev-root", explicit=True))
    assert caught.value.exit_code == USAGE and "safe-dev-viewer" in caught.value.hint
    with pytest.raises(ClientError, match="both a cluster and SAFE_SERVER"):
        find(env(files, "https://a:1"), UID, files, viewer)


def test_safe_dev_is_found_in_another_memory_directory(files: Path, tmp_path_factory: pytest.TempPathFactory):
    dev(files)
    other = tmp_path_factory.mktemp("other")
    assert find({"SAFE_DEV_MEMORY": str(files)}, UID, other).token() == "dev-token"
    with pytest.raises(ClientError, match="no store is configured"):
        find({"SAFE_DEV_MEMORY": str(other)}, UID, files)
    (files / f"raftsafe-dev-{UID}").chmod(0o755)
    with pytest.raises(ClientError, match="not trusted"):
        find({"SAFE_DEV_MEMORY": str(files)}, UID, other)


def test_dev_folder_writable_by_others_is_refused(tmp_path: Path):
    dev(tmp_path, 0o755)
    with pytest.raises(ClientError, match="not trusted"):
        find({}, UID, tmp_path)


def test_dev_folder_of_another_user_is_refused(tmp_path: Path):
    dev(tmp_path).rename(tmp_path / f"raftsafe-dev-{UID + 1}")
    with pytest.raises(ClientError, match="not trusted"):
        find({}, UID + 1, tmp_path)


def test_symlink_as_dev_folder_is_refused(tmp_path: Path):
    folder = dev(tmp_path)
    folder.rename(tmp_path / "elsewhere")
    folder.symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ClientError, match="not trusted"):
        find({}, UID, tmp_path)


@pytest.mark.parametrize(
    "content",
    [
        "",
        "[]",
        "{}",
        '{"servers": 1, "ca_file": "x", "token_file": "y"}',
        '{"servers": [], "ca_file": "x", "token_file": "y", "contexts": 1}',
    ],
)
def test_invalid_client_json_is_refused(tmp_path: Path, content: str):
    (dev(tmp_path) / "client.json").write_text(content)
    with pytest.raises(ClientError, match="cannot be used"):
        find({}, UID, tmp_path)


def test_discovery_fails_when_no_store_is_configured(tmp_path: Path):
    with pytest.raises(ClientError) as caught:
        find({}, UID, tmp_path)
    assert "SAFE_SERVER" in caught.value.hint and "safe dev" in caught.value.hint


class Entered:
    """Notes that a cluster was chosen."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.paths: list[str] = []
        monkeypatch.setattr("raftsafe.client.tunnel.connect", lambda path, _: self.paths.append(path))


def test_a_kubeconfig_is_found_last_unless_a_cluster_is_named(files: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entered, named = Entered(monkeypatch), ClusterOptions(context="prod", explicit=True)
    config = {"KUBECONFIG": "/k"}
    find(config, UID, files, ClusterOptions())
    assert entered.paths == ["/k"]
    running = claims.lock(dev(files))
    assert running is not None
    assert find({"HOME": str(files)}, UID, files, ClusterOptions()).servers == ("https://127.0.0.1:8501",)
    (files / ".kube").mkdir()
    (files / ".kube" / "config").touch()
    for ambiguous in (config, {"HOME": str(files)}):
        with pytest.raises(ClientError, match="`safe dev` is running") as caught:
            find(ambiguous, UID, files, ClusterOptions())
        assert "safe-dev-admin" in caught.value.hint
    assert find({**config, **env(files, "https://a:1")}, UID, files, ClusterOptions()).servers == ("https://a:1",)
    find(config, UID, files, named)
    assert entered.paths == ["/k", "/k"], "named"
    os.close(running)
    find(config, UID, files, ClusterOptions())
    assert entered.paths == ["/k", "/k", "/k"], "one that was killed has left its folder"
    assert "has exited" in find({}, UID, files, ClusterOptions()).notice
    with pytest.raises(ClientError, match="both a cluster and SAFE_SERVER"):
        find({**config, **env(files, "https://a:1")}, UID, files, named)
    with pytest.raises(ClientError, match="no kubeconfig"):
        find({}, UID, files, named)


def test_default_kubeconfig_path_is_used(files: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entered = Entered(monkeypatch)
    with pytest.raises(ClientError, match="no store is configured"):
        find({"HOME": str(files)}, UID, files, ClusterOptions())
    (files / ".kube").mkdir()
    (files / ".kube" / "config").write_text("")
    find({"HOME": str(files)}, UID, files, ClusterOptions())
    assert entered.paths == [str(files / ".kube" / "config")]
    with pytest.raises(ClientError, match="no store is configured"):
        find({"HOME": str(files)}, UID, files)
