"""The cause that an init container gives when it does not finish in time."""

import pytest

from raftsafe.sidecar import init_run
from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.wire import messages as m


@pytest.mark.parametrize("wanted", [(), ("shop/db",)])
def test_slow_template_is_not_blamed_on_the_store(wanted):
    inventory = Inventory(wanted, SavedState())
    writes = WriteSchedule(inventory)
    inventory.start_stream_with_hello()
    inventory.stage_secret(m.Secret("shop/db", 1, 1, {"value": b"v1"}))
    inventory.commit(m.Sync(1, stale=False, full=True))
    writes.on_committed(0.0)
    end = init_run.at_deadline(60, inventory, writes, was_refused=False, last_failure="")
    assert (end.code, end.message) == (1, "the templates were still being rendered after 60 s")
