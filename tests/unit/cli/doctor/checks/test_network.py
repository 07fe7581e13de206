import pytest

from raftsafe.cli.doctor.checks.network import blocking_policy
from raftsafe.cli.doctor.gathering.pods import blocking_policies
from raftsafe.kube.errors import ForbiddenError


@pytest.mark.parametrize(
    ("addresses", "block", "closed"),
    [
        (["fd00::5"], "0.0.0.0/0", "egress"),
        (["10.0.0.5"], "::/0", "egress"),
        (["fd00::5"], "::/0", ""),
        (["fd00::5", "10.0.0.5"], "0.0.0.0/0", ""),
        ([], "0.0.0.0/0", ""),
    ],
)
def test_ip_block_allows_only_its_own_address_family(addresses, block, closed):
    spec = {"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": block}}]}]}
    pod = {"metadata": {}, "status": {"podIPs": [{"ip": each} for each in addresses]}}
    assert blocking_policy([{"metadata": {"name": "egress"}, "spec": spec}], pod, "raftsafe") == closed


class DenyAllEgressApi:
    """An API server on which every namespace denies all egress, and the user may not read `hidden`."""

    def items(self, path):
        if "/namespaces/hidden/" in path:
            raise ForbiddenError("forbidden")
        return [{"metadata": {"name": "deny-all"}, "spec": {"policyTypes": ["Egress"]}}]


def test_unreadable_namespace_does_not_hide_the_policies_of_others() -> None:
    pending = [({"metadata": {"namespace": namespace, "name": "web"}}, "") for namespace in ("hidden", "shop")]
    assert blocking_policies(DenyAllEgressApi(), "raftsafe", pending, []) == {"shop/web": "deny-all"}
