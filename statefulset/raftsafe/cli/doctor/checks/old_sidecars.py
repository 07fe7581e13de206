"""Reports the pods whose sidecar the store refuses as too old."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.client.merge import full_name
from raftsafe.model.api.answers import Sidecar
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

REMEDY: Final = "recreate these pods, for example with `kubectl rollout restart`; they keep their files until then"


def check_refused(sidecars: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the refused pods. Neither a change nor a withdrawal reaches them."""
    if refused := sorted(map(full_name, filter(is_refused, sidecars))):
        count = output.counted(len(refused), "pod has", "pods have")
        yield Finding(
            "sidecars", "FAIL", f"{count} a sidecar that the store refuses as too old: {few(refused)}", REMEDY
        )


def is_refused(sidecar: Sidecar) -> bool:
    return sidecar.error == reasons.VERSION and not sidecar.connected
