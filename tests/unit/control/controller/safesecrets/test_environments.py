"""What a manifest means in each namespace, and what a deployment tool and its user are told about it."""

import json

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.client.errors import ClientError
from raftsafe.client.http import answer_of
from raftsafe.control.controller.safesecrets import stalled
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.errors import UNKNOWN_KEY
from raftsafe.model.levels import Level

pytestmark = pytest.mark.slow

NAME = "shop/db"
PATH = f"/v1/secrets/{NAME}"
KEY = ("raftsafe.io", "safesecrets", "shop", "db")
GENERATE = {"key": "[a-z]{32}"}


class Team:
    def __init__(self, api, server, store):
        self.api = api
        self.node = server.node
        self.store = store

    def sealed(self, name=NAME, **values):
        return seal(self.node.sealing.public, name, values)

    def deploy(self, **spec):
        new = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret"}
        new["metadata"] = {"namespace": "shop", "name": "db"}
        resource = self.api.cluster.read(*KEY) or new
        self.api.cluster.put(*KEY[:2], resource | {"spec": spec})
        self.reconcile()

    def reconcile(self):
        """Each time as a new replica, which remembers nothing."""
        SecretReconciler(Api(in_cluster(*self.api.found)), self.store).reconcile(NAME)

    def conditions(self):
        return {each["type"]: each for each in self.api.cluster.read(*KEY)["status"]["conditions"]}

    def take_events(self):
        """Return the messages by reason, and let the Events expire."""
        events = self.api.cluster.list("", "events", "shop")
        for event in events:
            self.api.cluster.delete(("", "events", "shop", event["metadata"]["name"]))
        return {event["reason"]: event["message"] for event in events}


@pytest.fixture
def team(api, server, store):
    return Team(api, server, store)


def test_account_without_a_namespace_is_in_that_of_the_safesecret(team):
    team.deploy(generate=GENERATE, grants=["web", "shop/web", "*", "bank/api"], applier="web", overlap="1h")
    record = team.node.store.get(NAME)
    assert set(record.grants) == {"shop/web", "shop/*", "bank/api"}
    assert record.attributes.applier == "shop/web"

    team.reconcile()
    assert team.node.store.get(NAME).index == record.index
    assert team.take_events().keys().isdisjoint({"Reverted", "NotDelivered", "GrantedElsewhere"})


def test_grants_only_to_other_namespaces_get_one_warning(team):
    team.deploy(sealed=team.sealed(pw=b"one"), grants=["staging/web"])
    assert "staging/web" in team.take_events()["GrantedElsewhere"]
    team.deploy(sealed=team.sealed(pw=b"two"), grants=["staging/web"])
    assert team.take_events() == {}

    for grants in ([], ["*/web"], ["staging/web", "web"]):
        team.deploy(generate=GENERATE, grants=grants)
        assert "GrantedElsewhere" not in team.take_events()
        team.deploy(generate=GENERATE, grants=["staging/*"])
        assert "GrantedElsewhere" in team.take_events()


@pytest.mark.parametrize("mistake", ["another name", "no such time", "too large", "undone"])
def test_final_failure_is_stalled_until_the_spec_is_reverted(team, mistake):
    good = {"sealed": team.sealed(pw=b"one"), "canary": True}
    changes = {
        "another name": {"sealed": team.sealed("shop/other", pw=b"two")},
        "no such time": {"expires": "2099-02-31"},
        "too large": {"sealed": team.sealed(pw=b"x" * 530_000, more=b"x" * 530_000)},
        "undone": {"sealed": team.sealed(pw=b"two")},
    }
    team.deploy(**good)
    team.deploy(**good | changes[mistake])
    if mistake == "undone":
        assert "Stalled" not in team.conditions()
        team.store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
        team.reconcile()
    conditions = team.conditions()
    assert conditions["Stalled"]["status"] == "True"
    assert conditions["Stalled"]["message"] == conditions["Ready"]["message"]

    before = team.api.cluster.read(*KEY)["metadata"]["resourceVersion"]
    team.reconcile()
    assert team.api.cluster.read(*KEY)["metadata"]["resourceVersion"] == before

    team.deploy(**good)
    assert team.conditions()["Ready"]["status"] == "True"
    assert "Stalled" not in team.conditions()


@pytest.mark.level(Level.FIRST_PODS)
def test_store_that_has_yet_to_reach_its_level_stalls_nothing(team):
    team.store._timeout = 0.5  # the client retries until then
    team.deploy(sealed=team.sealed(pw=b"one"), canary=True, pause=True)
    assert team.conditions()["Ready"]["status"] == "False"
    assert "Stalled" not in team.conditions()


@pytest.mark.parametrize(
    ("status", "problem"),
    [
        pytest.param(403, {"code": "forbidden", "request_id": "1"}, id="a role that is not bound yet"),
        pytest.param(409, {"code": "conflict", "request_id": "1"}, id="another change in progress"),
        pytest.param(413, {"code": "too_large", "request_id": "1"}, id="a quota"),
        pytest.param(400, {"code": "invalid", "subcode": UNKNOWN_KEY, "request_id": "1"}, id="an older node"),
        pytest.param(404, {}, id="a proxy"),
    ],
)
def test_refusal_that_can_pass_is_not_final(status, problem):
    with pytest.raises(ClientError) as refusal:
        answer_of(status, {}, json.dumps(problem).encode(), "the store")
    resource = {"metadata": {}, "spec": {"generate": GENERATE}}
    assert not stalled.is_final_refusal(resource, refusal.value, waits_for_applier=False)


@pytest.mark.parametrize(("pause", "advice"), [(True, "without --wait"), (False, "15m")])
def test_running_canary_advises_the_deployment_and_ends_with_a_revert(team, pause, advice):
    old = {"sealed": team.sealed(pw=b"one"), "canary": True}
    team.deploy(**old)
    team.deploy(sealed=team.sealed(pw=b"two"), canary=True, pause=pause)
    message = team.conditions()["Ready"]["message"]
    assert advice in message
    assert "promote" not in message

    team.deploy(**old)
    assert team.conditions()["Ready"]["reason"] == "Stored"
    assert team.node.store.get(NAME).trying is None
    assert team.node.value(NAME) == {"pw": b"one"}


@pytest.mark.parametrize("canary", [False, True])
def test_revert_during_a_canary_keeps_the_generated_value(team, canary):
    old = {"sealed": team.sealed(pw=b"one"), "generate": GENERATE, "canary": canary}
    team.deploy(**old)
    original = team.node.value(NAME)
    team.deploy(sealed=old["sealed"], canary=True)
    team.deploy(**old)
    assert team.node.value(NAME) == original
