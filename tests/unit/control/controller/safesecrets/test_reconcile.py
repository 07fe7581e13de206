"""The reconcile decision. From any state of the store and the resource, it converges and stays there."""

import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.controller.safesecrets.reconcile import (
    FINALIZER,
    AddFinalizer,
    Apply,
    Delete,
    InvalidSpec,
    RemoveFinalizer,
    applied_status,
    decide,
    declared_secret,
    delivered_status,
    failed_status,
)
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.requests import Declared

from .....fakes.answers import made

NOW = "2026-11-24T12:00:00Z"


def resource(**spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"namespace": "shop", "name": "db", "generation": 3, "finalizers": [FINALIZER]},
        "spec": {"sealed": {"password": "safe1.AAAA"}, "grants": ["shop/web"], "deletionPolicy": "Delete"} | spec,
    }


def secret(version, grants=(), **more):
    return made(Secret, version=version, grants=grants, **more)


def settled(of: dict[str, Any], version: int = 4) -> tuple[dict[str, Any], Secret]:
    body = declared_secret(of)
    stored = secret(version, body.grants or (), **body.given())
    return of | {"status": applied_status(of, version, NOW) | {"createdSecret": True}}, stored


def test_finalizer_is_added_before_the_secret_is_applied() -> None:
    new = resource()
    new["metadata"]["finalizers"] = []
    assert decide(new, None) == AddFinalizer()


def test_new_resource_is_applied_with_its_whole_spec() -> None:
    action = decide(resource(expires="2030-01-01T00:00:00Z"), None)
    assert action == Apply(
        Declared(
            name="shop/db",
            sealed={"password": "safe1.AAAA"},
            grants=("shop/web",),
            expires_ms=1893456000000,
        )
    )


def test_only_an_attribute_that_is_set_is_cleared() -> None:
    assert decide(resource(), secret(4, expires_ms=1)).body.given() == {"expires_ms": None}


def test_resource_in_sync_needs_no_action() -> None:
    assert decide(*settled(resource())) is None


@pytest.mark.parametrize(
    "drifted",
    [
        None,
        secret(5, ("shop/web",)),
        secret(4, ("shop/web",), deleted=True),
        secret(4, ("shop/web", "*/*")),
        secret(4, ()),
        secret(4, ("shop/web",), expires_ms=1),
        secret(4, ("shop/web",), not_before_ms=1),
    ],
)
def test_drift_is_repaired(drifted: Secret | None) -> None:
    of, _ = settled(resource())
    assert isinstance(decide(of, drifted), Apply)


def test_omitted_grants_are_kept_and_an_empty_list_removes_them() -> None:
    of = resource()
    del of["spec"]["grants"]
    first = decide(of, secret(7, ("shop/web",)))
    assert isinstance(first, Apply) and first.body.grants is None
    of, _ = settled(of)
    assert decide(of, secret(4, ("by/hand",))) is None
    of["spec"]["grants"] = []
    emptied = decide(of, secret(4, ("by/hand",)))
    assert isinstance(emptied, Apply) and emptied.body.grants == ()


def test_changed_values_are_applied_but_reordered_grants_are_not() -> None:
    of, stored = settled(resource(grants=["a/b", "c/d"]))
    of["spec"]["grants"] = ["c/d", "a/b", "a/b"]
    assert decide(of, stored) is None
    of["spec"]["sealed"] = {"password": "safe1.BBBB"}
    assert isinstance(decide(of, stored), Apply)


def test_deletion_follows_the_policy() -> None:
    of, stored = settled(resource())
    of["metadata"]["deletionTimestamp"] = NOW
    assert decide(of, stored) == Delete()
    assert decide(of, None) == RemoveFinalizer()
    assert decide(of, secret(4, deleted=True)) == RemoveFinalizer()
    of["spec"]["deletionPolicy"] = "Retain"
    assert decide(of, stored) == RemoveFinalizer()
    of["metadata"]["finalizers"] = ["somebody.else/holds"]
    assert decide(of, stored) is None


@pytest.mark.parametrize("wrong", [{"expires": "soon"}, {"notBefore": "2030-01-01T00:00:00"}, {"expires": 7}])
def test_malformed_time_is_invalid(wrong: dict[str, Any]) -> None:
    with pytest.raises(InvalidSpec, match=next(iter(wrong))):
        decide(resource(**wrong), None)


def test_window_that_ends_before_it_begins_is_invalid() -> None:
    with pytest.raises(InvalidSpec, match=r"spec\.expires is not after spec\.notBefore"):
        decide(resource(notBefore="2030-01-01T00:00:00Z", expires="2029-01-01T00:00:00Z"), None)


def test_a_broken_resource_can_still_be_deleted() -> None:
    of, _ = settled(resource())
    of["spec"]["expires"] = "soon"
    of["metadata"]["deletionTimestamp"] = NOW
    assert decide(of, secret(1)) == Delete()


def test_refusal_keeps_the_applied_version_in_the_status() -> None:
    of, _ = settled(resource())
    status = failed_status(of, "NotAuthentic", "x" * 5000, "2026-11-24T13:00:00Z")
    assert status["version"] == 4 and status["conditions"][0]["status"] == "False"
    assert len(status["conditions"][0]["message"]) == 1024
    again = failed_status(of | {"status": status}, "NotAuthentic", "still", "2026-11-24T14:00:00Z")
    assert again["conditions"][0]["lastTransitionTime"] == "2026-11-24T13:00:00Z"
    assert applied_status(of | {"status": again}, 5, NOW)["conditions"][0]["lastTransitionTime"] == NOW


def test_delivered_is_written_only_when_it_changes() -> None:
    of, _ = settled(resource())
    status = delivered_status(of, 2, 3)
    assert status is not None and status["delivered"] == "2/3" and status["version"] == 4
    assert delivered_status(of | {"status": status}, 2, 3) is None


class World:
    """A store in four lines, and the resource: what a controller's steps do to them."""

    def __init__(self, of: dict[str, Any]) -> None:
        self.resource, self.stored, self.values = of, None, {}
        self.stored: Secret | None
        self.values: dict[str, str]

    def step(self) -> bool:
        action = decide(self.resource, self.stored)
        meta = self.resource["metadata"]
        has_created = self.resource.get("status", {}).get("createdSecret")
        match action:
            case AddFinalizer():
                meta["finalizers"] = [*(meta.get("finalizers") or []), FINALIZER]
            case RemoveFinalizer():
                meta["finalizers"].remove(FINALIZER)
                is_served = self.stored is not None and not self.stored.deleted
                assert not (is_served and has_created), "let go while the store still serves it"
            case Delete():
                assert self.stored is not None and has_created, "deleted what it has not created"
                self.stored = secret(self.stored.version, self.stored.grants, deleted=True)
            case Apply(body):
                same = self.stored is not None and not self.stored.deleted and self.values == body.sealed
                version = self.stored.version if self.stored else 0
                creates = "status" not in self.resource and (self.stored is None or self.stored.deleted)
                self.values = dict(body.sealed)
                self.stored = secret(version if same else version + 1, body.grants, **body.given())
                self.resource["status"] = applied_status(self.resource, self.stored.version, NOW)
                self.resource["status"]["createdSecret"] = has_created or creates
        return action is not None


@pytest.mark.extended
@given(
    st.lists(st.sampled_from(["spec", "put", "grant", "delete", "status", "finalizer", "step", "going"]), max_size=14)
)
def test_reconciliation_converges_from_any_state(happenings: list[str]) -> None:
    world = World(copy.deepcopy(resource()))
    for number, what in enumerate(happenings):
        if what == "spec":
            world.resource["spec"]["sealed"] = {"password": f"safe1.{number}"}
        elif what == "put":
            world.stored, world.values = secret((world.stored.version if world.stored else 0) + 1), {"x": "by hand"}
        elif what == "grant" and world.stored:
            world.stored = secret(world.stored.version, ("evil/one",), deleted=world.stored.deleted)
        elif what == "delete" and world.stored:
            world.stored = secret(world.stored.version, world.stored.grants, deleted=True)
        elif what == "status":
            world.resource.pop("status", None)
        elif what == "finalizer" and "deletionTimestamp" not in world.resource["metadata"]:
            world.resource["metadata"]["finalizers"] = []
        elif what == "going":
            world.resource["metadata"]["deletionTimestamp"] = NOW
        else:
            world.step()
    steps = 0
    while world.step():
        steps += 1
        assert steps < 5, "it does not settle"
    if "deletionTimestamp" in world.resource["metadata"]:
        assert FINALIZER not in world.resource["metadata"]["finalizers"]
    else:
        assert world.stored is not None and not world.stored.deleted
        assert world.values == world.resource["spec"]["sealed"] and world.stored.grants == ("shop/web",)
