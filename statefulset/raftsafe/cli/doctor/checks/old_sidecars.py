"""Reports what the sidecars of releases before 0.4.0 cannot do, for the pods that it concerns."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.client.merge import full_name
from raftsafe.model.api.answers import Sidecar
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output

OLD_AGENTS: Final = ("safe-sidecar/0.1.", "safe-sidecar/0.2.", "safe-sidecar/0.3.")
REMEDY: Final = "recreate these pods, for example with `kubectl rollout restart`; new pods get the current sidecar"


def limits(sidecars: Sequence[Sidecar]) -> Iterator[Finding]:
    """Warn about pods whose old sidecar lacks a feature that their restart or notification settings need."""
    old = [
        sidecar
        for sidecar in sidecars
        if sidecar.connected and sidecar.mode == "run" and sidecar.agent.startswith(OLD_AGENTS)
    ]
    # `pinned` lists the secrets that the application reads only at startup, and EVERY stands for all of them.
    restarted = [sidecar for sidecar in old if names.EVERY in sidecar.pinned]
    notified = [
        sidecar for sidecar in old if names.EVERY not in sidecar.pinned and (sidecar.notified or sidecar.notify_failed)
    ]
    if restarted:
        yield _finding(restarted, "cannot try a canary at startup, and requests a restart in every step of a rotation")
    if notified:
        yield _finding(notified, "gives up a failed notification, and does not check in advance that it can signal")


def _finding(sidecars: Sequence[Sidecar], limit: str) -> Finding:
    count = output.counted(len(sidecars), "pod has", "pods have")
    pods = few(sorted(map(full_name, sidecars)))
    return Finding("sidecars", "warn", f"{count} a sidecar before 0.4.0, which {limit}: {pods}", REMEDY)
