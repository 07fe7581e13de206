"""Actions compare by value, and their repr hides secret values."""

import pytest

from raftsafe.sidecar import actions
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.wire import messages as m


def test_actions_compare_by_value():
    assert actions.Wait(1.0) == actions.Wait(1.0) != actions.Wait(None)
    with pytest.raises(AttributeError):
        actions.Wait(1.0).seconds = 2.0


def test_no_repr_shows_a_value():
    update = FilesUpdate({"a/b": m.Secret("a/b", 1, 1, {"value": b"canary"})}, 1, True, {})
    assert "canary" not in repr(update)
    assert "canary" not in repr(actions.Send(m.Token("canary")))
