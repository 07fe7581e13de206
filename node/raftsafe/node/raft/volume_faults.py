"""Describe the volumes that keep a member out of the store, for the status and the log. See restores.py."""

from collections.abc import Iterable

from raftsafe.model import shell
from raftsafe.model.api.answers_cluster import COPY, DIVERGED, FOREIGN, VolumeFault
from raftsafe.model.errors import DOCS
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.membership import name_of

_PAGE = f"{DOCS}/recovery.md#restored-volumes"


def describe(core: Core, foreign: Iterable[str], namespace: str) -> tuple[VolumeFault, ...]:
    """Return the faults that this member knows of. `foreign` names the pods whose volumes belong to another store."""
    own = name_of(core.member)
    restores = core.restores
    # A diverged member matters until it is replaced.
    diverged = restores.diverged & (core.membership.config.members | {core.member})
    faults = [_diverged(name_of(member), namespace) for member in sorted(diverged)]
    if restores.is_silent and not restores.has_diverged:
        faults.append(_copy(own))
    return (*faults, *(_foreign(name, own) for name in foreign))


def _diverged(name: str, namespace: str) -> VolumeFault:
    save = f"`safe backup save {name}.backup --local`, with only {name} in SAFE_SERVER"
    if namespace:
        pod = shell.quoted("kubectl", "-n", namespace, "exec", name, "-c", "node")
        save = f"`{pod} -- safe backup save - --local > {name}.backup`"
    return VolumeFault(
        node=name,
        cause=DIVERGED,
        message=f"{name} has acknowledged writes that the store has lost, because another volume was restored from an "
        "older copy",
        hint=f"first save them with {save}. Then restore those that you need, and only then run `safe replace {name}`: "
        f"see {_PAGE}",
    )


def _copy(name: str) -> VolumeFault:
    return VolumeFault(
        node=name,
        cause=COPY,
        message=f"the volume of {name} is a copy and may lack acknowledged writes, so {name} does not vote",
        hint=f"start the other nodes: it rejoins automatically once they have a quorum. If they are lost, see {_PAGE}",
    )


def _foreign(name: str, own: str) -> VolumeFault:
    return VolumeFault(
        node=name,
        cause=FOREIGN,
        message=f"the volume of {name} belongs to another store than that of {own}",
        hint=f"if {own} has the store that you want, give {name} its own volume back, or an empty one with "
        f"`safe replace {name}`",
    )
