"""An apply needs few access reviews, and says what to do if it needs too many."""

import base64

import pytest

USER = "system:serviceaccount:payments:api"
WRITE = [("create", "safesecrets"), ("update", "safesecrets"), ("update", "safesecrets/grant")]
READ = [("get", "safesecrets"), ("get", "safesecrets/value"), ("create", "safesecrets/value")]


def allow(api, rights, *namespaces):
    rules = api.node.authorizer.rights.setdefault(USER, set())
    rules |= {(verb, what, namespace, "*") for verb, what in rights for namespace in namespaces}


async def apply(api, count, query=""):
    fields = {"value": base64.b64encode(b"made-up").decode()}
    secrets = [{"name": f"team{n}/token", "fields": fields, "grants": [f"team{n}/app"]} for n in range(count)]
    return await api.call("POST", f"/v1/apply{query}", {"secrets": secrets}, token="workload-token")


def results(answer):
    assert answer.status == 200, answer.body
    return [secret["result"] for secret in answer.json["secrets"]]


@pytest.fixture
def slow_reviews(api, monkeypatch):
    """Let each review take a hundredth of a request's time on the node's clock."""
    now = api.node.clock.now
    seconds = api.node.services.deadline / 100
    monkeypatch.setattr(api.node.clock, "now", lambda: now() + len(api.node.authorizer.asked) * seconds)


async def test_rights_in_all_namespaces_need_no_review_for_each(api):
    allow(api, WRITE + READ, "*")
    assert results(await apply(api, 200)) == ["created"] * 200
    assert results(await apply(api, 200, "?dry_run=true")) == ["unchanged"] * 200
    assert {right.namespace for right in api.node.authorizer.asked} == {""}


async def test_one_right_in_all_namespaces_does_not_stand_for_the_others(api):
    allow(api, WRITE[:2], "*")
    allow(api, WRITE, "team0", "team1")
    refused = await apply(api, 3)
    assert refused.code == "forbidden"
    assert b"update safesecrets/grant.raftsafe.io in namespace team2" in refused.body
    assert api.node.store.get("team0/token") is None
    assert results(await apply(api, 2)) == ["created"] * 2


async def test_a_dry_run_compares_only_in_the_namespaces_that_may_be_read(api):
    allow(api, WRITE + READ[:1], "*")
    allow(api, READ, "team1")
    await apply(api, 3)
    assert results(await apply(api, 3, "?dry_run=true")) == ["unknown", "unchanged", "unknown"]


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.usefixtures("slow_reviews")
async def test_a_caller_with_too_many_reviews_is_told_to_split_the_file(api, query):
    allow(api, WRITE, *(f"team{n}" for n in range(200)))
    refused = await apply(api, 200, query)
    assert refused.status == 503
    assert "split the file" in refused.json["hint"]
    assert api.node.store.get("team0/token") is None


@pytest.mark.usefixtures("slow_reviews")
async def test_a_writer_who_reads_no_value_can_check_a_large_file(api):
    allow(api, WRITE + READ[:1], "*")
    await apply(api, 200)
    assert results(await apply(api, 200, "?dry_run=true")) == ["unknown"] * 200
    assert len(api.node.authorizer.asked) < 100
