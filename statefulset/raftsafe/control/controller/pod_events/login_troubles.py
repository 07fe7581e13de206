"""Builds the Events about logins that a rotation will break. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from raftsafe.client import login_risks
from raftsafe.control.controller.safesecrets.applier_condition import LOGINS_AT_RISK
from raftsafe.control.controller.trouble import Metadata, Trouble
from raftsafe.model.api.answers import LoginRisks


def of_secrets(found: Mapping[str, LoginRisks], resources: Iterable[Metadata]) -> Iterator[Trouble]:
    """Yield a trouble for each secret with a login at risk, whether or not one of the SafeSecrets declares it."""
    uids = {f"{resource['namespace']}/{resource['name']}": resource.get("uid", "") for resource in resources}
    for name, risks in found.items():
        namespace, _, short_name = name.partition("/")
        public = replace(risks, fields=None)  # those who read Events may not compare values
        if message := "; ".join(map(str, login_risks.describe(name, public))):
            yield Trouble(namespace, short_name, uids.get(name, ""), LOGINS_AT_RISK, message)
