"""A canary that a node of 0.11.0 has found defective is undone by its own log entry."""

from .defective import WHY, proposed_as_defective

NAME, PATH = "shop/tls", "/v1/secrets/shop/tls"


async def put_defective(api):
    with proposed_as_defective():
        return (await api.put(NAME, b"defective", canary=True)).json


async def test_defective_canary_is_undone_by_its_own_log_entry(api):
    await api.put(NAME, b"good")
    index = api.node.store.index
    assert (await put_defective(api))["undone"] == {"why": WHY, "version": 3, "deleted": False}
    assert (api.node.store.index, api.node.value(NAME)) == (index + 1, {"value": b"good"})
    history = (await api.call("GET", f"{PATH}/history")).json["versions"]
    assert [version["mark"] for version in history] == ["", "undone", ""]


async def test_defective_first_version_reaches_pods_only_if_a_rollback_names_it(api):
    assert (await put_defective(api))["undone"]["deleted"]
    assert (await api.call("POST", f"{PATH}/undelete")).code == "conflict"
    await api.call("POST", f"{PATH}/rollback", {"to": 1})
    assert not api.node.store.get(NAME).deleted
