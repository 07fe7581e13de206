"""Reads the values with which a replaced Secret among the manifests is compared. It returns only verdicts."""

import base64
from collections.abc import Mapping, Sequence
from typing import Any

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.moves import leftovers, renderings
from raftsafe.cli.doctor.moves.objects import Rendering, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Change, Scene
from raftsafe.cli.doctor.target import Target
from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.client.http import Client
from raftsafe.kube import ownership
from raftsafe.kube.errors import CredentialsError, ForbiddenError, UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube import kube_paths


def changes(
    target: Target, scene: Scene, workloads: Sequence[Workload], timeout: float
) -> dict[str, Mapping[str, Change] | Unknown]:
    """Return what the manifests change in the keys that pods take from each replaced Secret. Raises ClientError."""
    found: dict[str, Mapping[str, Change] | Unknown] = {}
    for name in sorted(leftovers.replaced_secrets(workloads)):
        source = scene.secret_object("Secret", name)
        stored = scene.secret(name)
        if not (source and source.rendering and isinstance(stored, Secret)) or stored.deleted:
            continue  # the check `secrets` reports what the store lacks
        previous = _previous(target, name, source.rendering)
        if isinstance(previous, Unknown):
            found[name] = previous
            continue
        keys = {each.name for each in stored.fields}
        read = renderings.read_keys(name, workloads)
        differing = renderings.compare(source.rendering, previous)
        relevant = {key: change for key, change in differing.items() if key in keys and (read is None or key in read)}
        found[name] = _not_in_store(target, stored, source.rendering, previous, relevant, timeout)
    return found


def _previous(target: Target, name: str, rendering: Rendering) -> dict[str, bytes] | Unknown:
    """Return the values of the Kubernetes Secret, without the keys that somebody else has added to it."""
    if target.user is None:
        return Unknown(target.why_no_api_access())
    try:
        live = target.user.api.get(kube_paths.SECRETS.one(*name.split("/"))) or {}
    except ForbiddenError:
        return Unknown("you may not read it")
    except (UnavailableError, CredentialsError) as error:
        raise ClientError(str(error), code="unavailable", exit_code=3, hint="nothing was checked; try again") from None
    own = set(rendering.values)
    for keys in filter(lambda keys: keys & rendering.values.keys(), map(_written_keys, ownership.managers(live))):
        own |= keys
    return {key: base64.b64decode(text or "") for key, text in (live.get("data") or {}).items() if key in own}


def _written_keys(manager: Mapping[str, Any]) -> set[str]:
    return {key.removeprefix("f:") for key in dig(manager, "fieldsV1", "f:data") or ()}


def _not_in_store(
    target: Target,
    stored: Secret,
    rendering: Rendering,
    previous: Mapping[str, bytes],
    differing: Mapping[str, Change],
    timeout: float,
) -> dict[str, Change]:
    """Leave out the changes that the store has too. Its values are read only if their sizes allow that."""
    sizes = {each.name: each.size for each in stored.fields}
    same_size = {key for key in differing if differing[key] == "changed" and sizes[key] == len(rendering.values[key])}
    values = _reveal(target, stored.name, timeout) if same_size else {}

    def judge(key: str) -> Change | None:
        """Return the change of one key, or None if the store has it too."""
        if key not in same_size:
            return differing[key]
        if values is not None:
            return None if values.get(key) == rendering.values[key] else "changed"
        # The user may not read the values. Only a size that has followed the change is evidence that the store has it.
        has_previous_size = key in previous and len(previous[key]) == sizes[key]
        return "changed" if has_previous_size else "unconfirmed"

    return {key: change for key in differing if (change := judge(key))}


def _reveal(target: Target, name: str, timeout: float) -> Mapping[str, bytes] | None:
    """Return None if the user may not read the values."""
    if isinstance(target.store, ClientError):
        raise target.store
    with Client(target.store, timeout) as client:
        with Tolerating("forbidden"):
            return client.get(routes.VALUE, name).data.fields
        return None
