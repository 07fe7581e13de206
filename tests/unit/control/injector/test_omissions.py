"""An update of a workload must not send pods back to an outdated Secret by omitting their annotations."""

import threading
import time

import pytest
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.injector.serving import changes, server
from raftsafe.control.injector.serving.server import application
from raftsafe.model.api.answers import History, Version

from ....e2e.charts.manifests import from_key
from .webhook import INJECTOR, ask, review_of

INJECT, REPLACE = "raftsafe.io/inject", "raftsafe.io/replace-secrets"


def template(annotations=None, secrets=("db",)):
    variables = [from_key(name.upper(), name, "a") for name in secrets]
    container = {"name": "web", "image": "web:1", "command": ["/web"], "env": variables}
    return {"metadata": {"annotations": annotations}, "spec": {"containers": [container]}}


def history(newest, repeated=(), imported=(), restored=False):
    """Version 2 has the stamp 200."""
    versions = tuple(
        Version(
            version=n, created_ms=n * 100, fields=(), repeated=n in repeated, imported=n in imported, restored=restored
        )
        for n in range(newest, 0, -1)
    )
    return lambda name: History(name=name, deleted=False, versions=versions)


async def response_to(route, new, read_history, kind="Deployment", in_cluster=lambda stored: stored, secrets=("db",)):
    body = review_of(kind, new)
    stored = review_of(kind, template({INJECT: "true", REPLACE: "api, db, unused"}, secrets))["request"]["object"]
    stored = body["request"]["oldObject"] = stored | {"metadata": {"name": "web", "uid": "uid"}}
    path = f"/namespaces/shop/{kind.lower()}s/web"
    finder = changes.ChangeFinder(lambda asked: in_cluster(stored) if asked.endswith(path) else None, read_history)
    app = application(INJECTOR, "raftsafe", lambda: True, find_changed=finder)
    async with TestClient(TestServer(app)) as client:
        return (await (await client.post(route, json=body)).json())["response"]


async def refusal(*arguments, route="/omissions", **options):
    response = await response_to(route, *arguments, **options)
    return "" if response["allowed"] else response["status"]["message"]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "CronJob"])
@pytest.mark.parametrize(
    "left",
    [
        None,
        {INJECT: "true", "raftsafe.io/secrets": "token"},
        {INJECT: "true", REPLACE: "unused"},
        {INJECT: "true", REPLACE: "unused, -other"},
        {INJECT: "true", REPLACE: "", "raftsafe.io/secrets": "token"},
        {REPLACE: "db"},
        {INJECT: "false"},
        {INJECT: "true", REPLACE: "unused, -db"},
        {INJECT: "true", REPLACE: "unused, -db@100"},
        {INJECT: "false", REPLACE: "-db@100, -api@200"},
    ],
)
async def test_dropping_a_changed_secret_is_denied(kind, left):
    assert "`safe move shop/db --back" in await refusal(template(left), history(2), kind)


@pytest.mark.parametrize("route", ["/omissions", "/switch-off"])
@pytest.mark.parametrize(
    "left",
    [
        {INJECT: "false", REPLACE: "-db@200"},
        {INJECT: "true", REPLACE: "unused, -db@200"},
        {INJECT: "true", REPLACE: "-shop/db@200", "raftsafe.io/secrets": "token"},
    ],
)
async def test_a_stamp_lets_pods_go_back_only_while_the_store_has_its_values(left, route):
    assert await refusal(template(left), history(2), route=route) == ""
    assert await refusal(template(left), history(4, repeated=[2]), route=route) == ""
    assert "write `-db@300` in" in await refusal(template(left), history(3), route=route)


@pytest.mark.parametrize("new", [template({INJECT: "true", REPLACE: "db"}), template(secrets=["other"])])
async def test_an_update_that_omits_nothing_that_it_needs_does_not_ask_the_store(new):
    asked = []
    assert (await refusal(new, asked.append), asked) == ("", [])


async def test_the_denial_names_every_secret_that_has_changed():
    said = await refusal(template(secrets=("api", "db")), history(2), secrets=("api", "db"))
    assert "`safe move shop/api shop/db --back" in said and "write `-api@200, -db@200` in" in said


def test_a_name_cannot_be_both_replaced_and_exempted():
    assert "either with or without" in ask(template({INJECT: "true", REPLACE: "db, -db@200"}))["status"]["message"]


async def test_a_secret_with_its_imported_values_can_be_dropped():
    assert await refusal(template(), history(1)) == await refusal(template(), history(3, repeated=[1])) == ""
    assert await refusal(template(), history(3, repeated=[2]))


async def test_the_first_version_of_a_restored_store_is_no_import_by_itself():
    assert await refusal(template(), history(1, restored=True))
    assert await refusal(template(), history(1, imported=[1], restored=True)) == ""


async def test_a_first_move_can_be_rolled_back_after_a_second_import():
    assert await refusal(template(), history(2, imported=[1, 2])) == ""
    assert await refusal(template(), history(3, imported=[1, 2]))


@pytest.mark.parametrize(
    "in_cluster",
    [
        lambda stored: None,
        lambda stored: stored | {"metadata": stored["metadata"] | {"uid": "another"}},
        lambda stored: stored | {"spec": {"template": template({INJECT: "true", REPLACE: "unused"})}},
    ],
)
async def test_a_review_of_a_made_up_workload_reveals_nothing_about_a_secret(in_cluster):
    asked = []
    assert (await refusal(template(), asked.append, in_cluster=in_cluster), asked) == ("", [])


def failing(code):
    def fail(_):
        raise ClientError("no", code=code, exit_code=UNAVAILABLE)

    return fail


async def test_a_secret_that_the_store_lacks_can_be_dropped():
    assert await refusal(template(), failing("not_found")) == ""


@pytest.mark.parametrize("code", ["unavailable", "forbidden"])
async def test_without_the_store_only_the_review_of_omissions_denies(code):
    """The API server skips that review for an update that only turns injection off."""
    assert "the store does not answer" in await refusal(template(), failing(code))
    turned_off = template({INJECT: "false", REPLACE: "api, db, unused"})
    response = await response_to("/switch-off", turned_off, failing(code))
    assert response["allowed"] and "shop/db may be outdated" in response["warnings"][-1]


async def test_a_slow_store_is_no_outage():
    def after_the_timeout_of_other_reviews(name):
        time.sleep(2.1)
        return history(2)(name)

    turned_off = template({INJECT: "false", REPLACE: "api, db, unused"})
    assert "--back" in await refusal(turned_off, after_the_timeout_of_other_reviews, route="/switch-off")


async def test_a_store_that_hangs_is_not_waited_for(monkeypatch):
    monkeypatch.setattr(server, "OMISSION_TIMEOUT_SECONDS", 0.05)
    ended = threading.Event()
    assert "the store does not answer" in await refusal(template(), lambda name: ended.wait(10) and history(1)(name))
    ended.set()
