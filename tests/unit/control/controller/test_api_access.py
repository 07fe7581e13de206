"""Which failures count against a replica of safe-control. tests/process/integrations/test_control_access.py runs two."""

import pytest

from raftsafe.control.controller.api_access import ApiAccess
from raftsafe.control.controller.settings import SettingsError, load
from raftsafe.kube.errors import UnavailableError, UntrustedServerError, error_for_status
from raftsafe.kube.pod_status import SERVER_UNTRUSTED, TOKEN_REJECTED


@pytest.mark.parametrize(
    ("error", "trouble"),
    [
        (error_for_status(401), TOKEN_REJECTED),
        (UntrustedServerError(), SERVER_UNTRUSTED),
        (UnavailableError(), ""),
        *((error_for_status(status), "") for status in (403, 429, 503)),
    ],
)
def test_only_a_lasting_rejection_is_a_trouble(error: Exception, trouble: str) -> None:
    access = ApiAccess()
    for now, outcome in ((0, error), (10, error), (20, None), (30, error)):
        access.record(outcome, now)
        assert not access.trouble
    access.record(error, 50)
    assert access.trouble == trouble and not access.stands_by
    access.record(None, 60)
    assert not access.trouble


@pytest.mark.parametrize("address", ["host", "host:", ":443", "a..b:443", "host:65536"])
def test_malformed_address_of_the_replicas_is_refused(address: str) -> None:
    env = dict.fromkeys(("SAFE_NAME", "SAFE_NAMESPACE", "SAFE_SIDECAR_IMAGE", "SAFE_CA_FILE", "SAFE_TOKEN_FILE"), "x")
    assert load(env | {"SAFE_REPLICAS_ADDRESS": "safe-control.x.svc:443"}).replicas == ("safe-control.x.svc", 443)
    with pytest.raises(SettingsError, match="SAFE_REPLICAS_ADDRESS"):
        load(env | {"SAFE_REPLICAS_ADDRESS": address})
