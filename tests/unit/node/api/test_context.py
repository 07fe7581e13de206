"""A request's deadline."""

import pytest

from raftsafe.model.errors import Retry
from raftsafe.node.api.context import DEADLINE_MARGIN_SECONDS, RequestContext

from ....fakes.manual_clock import ManualClock


def test_remaining_time_excludes_the_margin():
    context = RequestContext("r", "a", "", 10.0, ManualClock(7.0))
    assert context.remaining_seconds() == pytest.approx(3.0 - DEADLINE_MARGIN_SECONDS)


def test_remaining_time_raises_retry_at_the_deadline():
    context = RequestContext("r", "a", "", 10.0, ManualClock(10.0 - DEADLINE_MARGIN_SECONDS))
    with pytest.raises(Retry) as caught:
        context.remaining_seconds()
    assert caught.value.code == "unavailable"
