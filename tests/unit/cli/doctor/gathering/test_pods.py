"""What `safe doctor` finds out about pods that have not started."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.cli.doctor.gathering.pods import pending_pods
from raftsafe.install.installation import delivery_address
from raftsafe.kube.errors import ForbiddenError, UnavailableError

POD = {
    "metadata": {"namespace": "shop", "name": "web", "uid": "1"},
    "spec": {"containers": [{"env": [{"name": "SAFE_NODES", "value": delivery_address("raftsafe")}]}]},
}


@pytest.mark.parametrize("error", [ForbiddenError, UnavailableError])
def test_mount_failure_is_found_when_the_log_cannot_be_read(error: type[Exception]) -> None:
    def read_log(*_: str, **__: str) -> str:
        raise error("no log")

    def items(path: str, **_: str) -> list[dict[str, Any]]:
        return [POD] if path.endswith("/pods") else [{"lastTimestamp": "2026-01-01T00:00:00Z", "message": "no key"}]

    api: Any = SimpleNamespace(text=read_log, items=items)
    assert pending_pods(api, "raftsafe") == [(POD, "FailedMount: no key")]
