"""The status of a SafeSecret follows its spec, even if the store needs no change."""

import pytest

from raftsafe.control.controller.safesecrets import reconcile

from ..applier_secret import KEY, NAME, declare, events, ready, reconciler

__all__ = ["reconciler"]  # fixtures


@pytest.mark.parametrize("change", [{"deletionPolicy": "Retain"}, {"canary": True}])
def test_an_edit_that_changes_no_value_is_observed(api, server, reconciler, change):
    for spec in ({}, change):
        declare(api, applier="", **spec)
        reconciler.reconcile(NAME)
    status = api.cluster.read(*KEY)["status"]
    assert status["observedGeneration"] == reconcile.ready_condition(status)["observedGeneration"] == 2
    assert (ready(api), server.node.store.get(NAME).version) == (("True", "Stored"), 1)
    assert "Reverted" not in dict(events(api))


def test_ready_returns_when_an_invalid_edit_is_taken_back(api, reconciler):
    found = []
    for spec in ({}, {"expires": "never ever"}, {}):
        declare(api, applier="", **spec)
        reconciler.reconcile(NAME)
        found.append(ready(api))
    assert found == [("True", "Stored"), ("False", "Invalid"), ("True", "Stored")]


def test_ready_returns_when_an_error_of_the_store_has_passed(api, reconciler):
    declare(api, applier="")
    reconciler.reconcile(NAME)
    resource = api.cluster.read(*KEY)
    reconciler._write_status(resource, reconcile.failed_status(resource, "Forbidden", "no", "2027-01-01T00:00:00Z"))
    assert ready(api) == ("False", "Forbidden")
    reconciler.reconcile(NAME)
    assert ready(api) == ("True", "Stored")
