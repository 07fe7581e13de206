"""Copies a secret's values between Kubernetes and the store, for `safe move`. All methods raise ClientError."""

from __future__ import annotations

import base64
import contextlib
import json
import time
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from node.model import kube_paths, requests, routes
from node.model.answers import Secret
from statefulset import DOCS, output
from statefulset.cli import answers, batches
from statefulset.cli.advice import cluster_notes
from statefulset.cli.input import declaration, kubernetes
from statefulset.cli.moves._plan import Release
from statefulset.client.errors import Tolerating, conflict
from statefulset.client.http import Client
from statefulset.client.tunnel import as_client_errors
from statefulset.installation import APPLIED
from statefulset.kube import ownership

if TYPE_CHECKING:
    from statefulset.kube.api import Api

_POLICY: Final = "helm.sh/resource-policy"
_RIGHTS: Final = "this needs permission to get, create and patch that Secret, which must not be immutable"


class Copies:
    """The Kubernetes Secret and the store's secret of one name, as they were when the command began."""

    def __init__(self, name: str, client: Client, api: Api) -> None:
        self.name = name
        self._client = client
        self._api = api
        self._path = kube_paths.SECRETS.one(*name.split("/"))
        with as_client_errors(f"the Secret {name} cannot be read", _RIGHTS):
            self.live = api.get(self._path) or {}
        self.stored: Secret | None = None
        with Tolerating("not_found"):
            self.stored = answers.read_before_change(client, name)
        if self.stored and self.stored.deleted:
            raise conflict(f"{name} is deleted in the store", f"run `safe undelete {name}`, or purge it")

    def _declared(self) -> requests.Declared:
        """Return the Kubernetes Secret as `safe apply` would import it."""
        notes = [f"neither Kubernetes nor the store has {self.name}"]
        found = declaration.parse_secrets(json.dumps(self.live), lambda *_: b"", notes.append) if self.live else ()
        if (declared := next(iter(found), None)) is None:
            raise conflict(notes[-1], "only a Secret with values can move")
        return declared

    def check_import(self, *, has_moved: bool) -> None:
        """Raise unless the pods will get the values that they have now."""
        if has_moved and self.stored is None:
            hint = "restore a backup; the Secret may be stale"
            raise conflict(f"{self.name} has moved, but the store lacks it", hint)
        if has_moved or (self.stored and not self.live):
            return
        declared = self._declared()
        if self.stored:
            result = next((each.result for each in batches.predict(self._client, [[declared]]) or ()), "unknown")
            if result == "unknown" and self.stored.version == 1:  # as after an earlier run
                output.note(f"warning: you may not read {self.name} in the store, so only its sizes were compared")
            elif result not in ("unchanged", "changed"):
                hint = f"make them equal, as in {DOCS}/helm.md#if-a-release-cannot-move"
                raise conflict(f"{self.name} is not known to be the same in the store and in Kubernetes", hint)

    def import_and_grant(self, accounts: Collection[str]) -> None:
        grants = self.stored.grants if self.stored else ()
        added = tuple(sorted(each for each in accounts if not answers.is_granted(grants, each)))
        if self.stored is None:
            put = requests.Put(fields=self._declared().fields, grants=added, if_version=0)
            self._client.send(routes.PUT_SECRET, self.name, put)
            output.say(f"imported {self.name}, and granted it to {', '.join(added)}")
        elif added:
            self._client.send(routes.GRANTS, self.name, requests.Grants(add=added))
            output.say(f"granted {self.name} to {', '.join(added)}")
            cluster_notes.warn_of_reverts(self._client, [self.name])

    def keep(self, release: Release) -> None:
        """Stop Helm from deleting the Secret, if the release no longer renders it."""
        marks = ownership.annotations_of(self.live)
        is_dropped = marks.get(ownership.RELEASE) == release.document["name"] and not release.secret(self.name)
        if is_dropped and marks.get(_POLICY) != "keep":
            self._patch({"metadata": {"annotations": {_POLICY: "keep"}}})
            output.say(f"annotated the Secret {self.name} with {_POLICY}=keep, so that Helm does not delete it")

    def settled_values(self) -> Mapping[str, bytes]:
        """Return the store's values, unless they may change by themselves, or not all pods get them."""
        name = self.name
        stored = answers.read_before_change(self._client, self.name)
        if stored.rotate_every:
            raise conflict(f"a rotation would change {name}", f"run `safe patch {name} --rotate-every never`")
        if stored.applier:
            raise conflict(f"{name} has an applier", f"remove it, as in {DOCS}/databases.md#give-rotation-up")
        if (stored.canary and stored.canary.state == "running") or stored.starts_after(int(time.time() * 1000)):
            raise conflict(f"not all pods get the newest version of {name}", f"see `safe rollout status {name}`")
        return self._client.get(routes.VALUE, name).data.fields

    @contextlib.contextmanager
    def writing_back(self, values: Mapping[str, bytes], release: Release) -> Iterator[None]:
        """Write the values as Helm's field manager, or a later upgrade with Helm 4 would conflict with them.

        If the block fails, the Secret returns to the chart's values, because the next check compares with those.
        """
        earlier = {key: base64.b64decode(text or "") for key, text in (self.live.get("data") or {}).items()}
        rendered = release.secret(self.name)
        secret = kubernetes.manifest(self.name, earlier | dict(values))
        secret["type"] = (self.live or (rendered.body if rendered else secret)).get("type") or "Opaque"
        marked = secret | {"metadata": secret["metadata"] | self._labels_and_annotations(release)}
        is_stale = not values.items() <= earlier.items()
        if is_stale:
            self._patch(marked, "helm")
        try:
            yield
        except BaseException:
            if is_stale and (before := earlier or (rendered and rendered.rendering and rendered.rendering.values)):
                self._patch(marked | {"data": kubernetes.manifest(self.name, before)["data"]}, "helm")
            raise
        if is_stale:
            output.say(f"wrote the store's values to the Secret {self.name}, of type {secret['type']}")
        if extra := sorted(earlier.keys() - values.keys()):
            output.note(f"warning: the Secret {self.name} keeps keys that the store lacks: {output.few(extra, 5)}")
        # Helm 4 removes each key that the chart does not write, unless it has another manager too.
        if rendered and (
            own := {key: text for key, text in secret["data"].items() if key not in rendered.body["keys"]}
        ):
            self._patch(secret | {"data": own}, ownership.MANAGER)

    def _labels_and_annotations(self, release: Release) -> dict[str, Any]:
        if release.secret(self.name) and not self.live:  # Helm adopts only a Secret that has these
            name = release.document["name"]
            namespace = release.document["namespace"]
            owner = {ownership.RELEASE: name, ownership.RELEASE_NAMESPACE: namespace}
            return {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": owner}
        marks = {key: (self.live.get("metadata") or {}).get(key) or {} for key in ("labels", "annotations")}
        marks["annotations"].pop(APPLIED, None)
        return marks

    def _patch(self, body: Mapping[str, Any], manager: str = "") -> None:
        """With a field manager, this is a server-side apply."""
        query = {"fieldManager": manager, "force": "true"} if manager else {}
        with as_client_errors(f"the Secret {self.name} cannot be written", _RIGHTS):
            if self._api.patch(self._path, body, "apply" if manager else "merge", **query) is None:
                raise conflict(f"the Secret {self.name} or its namespace is gone", "repeat this command")
