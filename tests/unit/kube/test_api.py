"""The verbs against an API server in memory, over TLS."""

import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import ForbiddenError, UnavailableError, describe_connection_error
from raftsafe.kube.transport.http import ProtocolError

from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster

MAPS = "/api/v1/namespaces/shop/configmaps"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServer]:
    running = ApiServer(tmp_path, Cluster())
    yield running
    running.stop()


@pytest.fixture
def api(server: ApiServer) -> Api:
    folder, env = server.account("raftsafe/safe-control")
    return Api(in_cluster(folder, env))


def made(name: str, **data: str) -> dict:
    return {"metadata": {"name": name, "labels": {"n": name}}, "data": data}


def test_create_read_change(api: Api) -> None:
    assert api.get(f"{MAPS}/a") is None
    first = api.create(MAPS, made("a", k="1"))
    assert first is not None and api.create(MAPS, made("a", k="2")) is None
    assert api.patch(f"{MAPS}/a", {"data": {"k": None, "l": "3"}})["data"] == {"l": "3"}
    assert api.replace(f"{MAPS}/a", first) is None, "it was changed since"
    assert api.patch(f"{MAPS}/a", {"metadata": {"resourceVersion": first["metadata"]["resourceVersion"]}}) is None
    assert api.patch(f"{MAPS}/b", {"data": {}}) is None


def test_a_list_is_read_page_by_page(api: Api, server: ApiServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.kube.api.PAGE_SIZE", 3)
    for number in range(8):
        api.create(MAPS, made(f"m{number}"))
    assert [each["metadata"]["name"] for each in api.items(MAPS)] == [f"m{number}" for number in range(8)]
    assert [each["metadata"]["name"] for each in api.items(MAPS, labelSelector="n=m4")] == ["m4"]


def test_a_watch_begins_with_what_is_there_and_ends(api: Api, server: ApiServer) -> None:
    api.create(MAPS, made("a"))
    seen = []
    for event in api.watch(MAPS, 1):
        seen.append((event["type"], event["object"]["metadata"]["name"]))
        if len(seen) == 1:
            api.create(MAPS, made("b"))
    assert seen == [("ADDED", "a"), ("ADDED", "b")]


@pytest.mark.extended
def test_a_watch_brings_metadata_alone(api: Api) -> None:
    """Thousands of pods are many megabytes, and each watch begins with all of them."""
    api.create(MAPS, made("a", k="1"))
    (event,) = api.watch(MAPS, 1)
    assert event["object"].keys() == {"apiVersion", "kind", "metadata"}


def test_a_watch_that_the_server_gives_up_is_away(api: Api, server: ApiServer) -> None:
    """Taken for a mere end it would be begun again at once, and end at once, for ever."""
    gone = {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "message": "too old",
        "reason": "Expired",
        "code": 410,
    }
    server.cluster.watch = lambda *_: iter([{"type": "ERROR", "object": gone}])  # type: ignore[method-assign]
    with pytest.raises(UnavailableError, match="410"):
        list(api.watch(MAPS, 1))


def test_away_and_forbidden_are_told_apart(api: Api, server: ApiServer) -> None:
    server.away = True
    for call in (lambda: api.get(MAPS), lambda: list(api.watch(MAPS, 1))):
        with pytest.raises(UnavailableError, match="503"):
            call()
    server.away = False
    server.tokens.clear()
    with pytest.raises(ForbiddenError, match="401"):
        api.get(MAPS)


def test_nobody_there(tmp_path: Path) -> None:
    server = ApiServer(tmp_path, Cluster())
    folder, env = server.account("a/b")
    server.stop()
    with pytest.raises(UnavailableError, match="cannot be reached"):
        Api(in_cluster(folder, env)).create(MAPS, made("c"))


def test_delete(api: Api) -> None:
    api.create(MAPS, made("a"))
    assert api.delete(f"{MAPS}/a", grace=0) and api.get(f"{MAPS}/a") is None
    assert not api.delete(f"{MAPS}/a")


def test_a_log_is_text_and_none_yet_is_empty(api: Api, server: ApiServer) -> None:
    path = "/api/v1/namespaces/shop/pods/web/log"
    assert api.text(path, container="app") == ""
    server.logs["shop/web"] = ""
    assert api.text(path, container="app") == ""
    server.logs["shop/web"] = 'one\n{"two": 2}\n'
    assert api.text(path, container="app", limitBytes="5") == "one\n{"
    server.away = True
    with pytest.raises(UnavailableError, match="503"):
        api.text(path)


@pytest.mark.parametrize(
    ("error", "why"),
    [
        (ConnectionRefusedError(111, "Connection refused"), "Connection refused"),
        (TimeoutError(), "timed out"),
        (ProtocolError("the other end broke off"), "the other end broke off"),
        (ConnectionResetError(), "connection lost"),
        (ssl.SSLError(1, "[SSL: WRONG_VERSION_NUMBER] wrong version number"), "the TLS handshake failed"),
    ],
)
def test_what_keeps_us_from_the_server_is_said_in_words(error, why):
    assert describe_connection_error(error) == f"the API server cannot be reached: {why}"
