"""Copies a secret's values between Kubernetes and the store, for `safe move`. All methods raise ClientError."""

import base64
import contextlib
import json
import time
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from raftsafe.cli import answers, batches
from raftsafe.cli.doctor.moves import references
from raftsafe.cli.input import declaration, kubernetes
from raftsafe.cli.moves.release import Release
from raftsafe.client import allowing
from raftsafe.client.errors import Tolerating, conflict
from raftsafe.client.http import Client
from raftsafe.client.tunnel import as_client_errors
from raftsafe.control.injector import omissions
from raftsafe.install.installation import APPLIED
from raftsafe.kube import ownership
from raftsafe.kube.errors import ForbiddenError
from raftsafe.kube.secret_writers import Writer, is_deployed_from_git, writer_of, written_ms
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.errors import EMPTY_VALUE, SUSPICIOUS_VALUE
from raftsafe.model.grants import uncovered
from raftsafe.model.kube import kube_paths
from raftsafe.terminal import output
from raftsafe.version import DOCS

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

_HELM_MANAGER: Final = "helm"
"""Helm 4 uses server-side apply, and its upgrade would conflict with values that another field manager wrote."""
_HELM_WITHOUT_RELEASE: Final = Writer("Helm", is_controller=False)
"""What the labels show on any Secret that a chart has once rendered."""
_POLICY: Final = "helm.sh/resource-policy"
_IGNORED_BY_FLUX: Final = {
    "kustomize.toolkit.fluxcd.io/reconcile": ("disabled",),
    "kustomize.toolkit.fluxcd.io/ssa": ("ignore", "ifnotpresent"),
}
_RIGHTS: Final = "this needs permission to get, create and patch that Secret, which must not be immutable"


def keep_if_dropped(name: str, release: Release, api: Api) -> None:
    """Stop Helm from deleting a Secret.

    An upgrade deletes each object that the chart has stopped rendering, unless the live object has this policy.
    """
    if release.secret(name):
        return
    path = kube_paths.SECRETS.one(*name.split("/"))
    with as_client_errors(f"the Secret {name} cannot be protected from the upgrade", _RIGHTS):
        try:
            live = api.get(path) or {}
        except ForbiddenError:
            return  # Helm has the same permissions, and deletes only what it can read
        if _belongs_to(release, live) and ownership.annotations_of(live).get(_POLICY) != "keep":
            api.patch(path, {"metadata": {"annotations": {_POLICY: "keep"}}}, "merge")
            output.say(f"annotated the Secret {name} with {_POLICY}=keep, so that Helm does not delete it")


def _belongs_to(release: Release, secret: Mapping[str, Any]) -> bool:
    annotations = ownership.annotations_of(secret)
    namespace = annotations.get(ownership.RELEASE_NAMESPACE, release.namespace)
    return annotations.get(ownership.RELEASE) == release.name and namespace == release.namespace


def _only_ends_undo(prediction: AppliedSecret) -> bool:
    """If a secret requires a canary, applying the stored values writes a version if that ends the report of an undo.

    During a canary, the values from before it have nothing to try either, but then some pods have others.
    """
    has_canary = prediction.in_progress and prediction.in_progress.canary
    return prediction.result == "updated" and prediction.nothing_to_try and not has_canary


class Copies:
    """The Kubernetes Secret and the store's secret of one name, as they were when the command began."""

    def __init__(self, name: str, client: Client, api: Api) -> None:
        self.name = name
        self._client = client
        self._api = api
        self._path = kube_paths.SECRETS.one(*name.split("/"))
        with as_client_errors(f"the Secret {name} cannot be read", _RIGHTS):
            self.live = api.get(self._path) or {}
            """The Kubernetes Secret. Empty if there is none."""
        self.stored: Secret | None = None
        """The store's secret, without its values."""
        with Tolerating("not_found"):
            self.stored = answers.read_before_change(client, name)

    def require_not_deleted(self) -> None:
        if self.stored and self.stored.deleted:
            raise conflict(f"{self.name} is deleted in the store", f"run `safe undelete {self.name}`, or purge it")

    def is_left_to_chart(self, release: Release, *, has_moved: bool) -> bool:
        """Return whether the chart's SafeSecret will create the secret, as in a reinstall or a new environment."""
        is_in_store = self.stored is not None and not self.stored.deleted
        pods_use_kubernetes = bool(self.live) and not has_moved
        return release.declares(self.name) and not is_in_store and not pods_use_kubernetes

    def _declared(self) -> requests.Declared:
        """Return the Kubernetes Secret as `safe apply` would import it."""
        notes = [f"neither Kubernetes nor the store has {self.name}"]
        if self.live:
            # A Secret refers to no files. If the parser skips it, its last note says why.
            declared = list(declaration.parse_secrets(json.dumps(self.live), lambda *_: b"", notes.append))
            if declared:
                return replace(declared[0], imported=False)  # a move refuses any difference by itself
        raise conflict(notes[-1], "only a Secret with values can move")

    def check_import(self, *, has_moved: bool) -> None:
        """Raise unless the pods will get the values that they have now."""
        self.require_not_deleted()
        if has_moved and self.stored is None:
            hint = "restore a backup; the Secret may be stale"
            raise conflict(f"{self.name} has moved, but the store lacks it", hint)
        if has_moved:
            return  # pods already get the store's values, so the Secret may differ
        if self.stored is None:
            self._declared()  # raises if there is nothing to import
        elif self.live:
            self._require_equal_copies(self.stored)

    def _require_equal_copies(self, stored: Secret) -> None:
        """The store compares them, in a dry run of `safe apply`."""
        batch = [self._declared()]
        predictions = batches.predict(self._client, [batch])
        result = predictions[0].result if predictions else "unknown"
        if result in ("unchanged", "changed"):  # neither makes a new version, so the values are equal
            return
        if predictions and _only_ends_undo(predictions[0]):
            return
        is_as_imported = stored.version == 1 and written_ms(self.live["metadata"]) <= stored.created_ms
        if result == "unknown" and is_as_imported:  # as after an earlier run
            output.note(f"warning: you may not read {self.name} in the store, so only its sizes were compared")
            return
        hint = f"make them equal, as in {DOCS}/moving.md#if-a-release-cannot-move"
        raise conflict(f"{self.name} is not known to be the same in the store and in Kubernetes", hint)

    def import_and_grant(self, accounts: Collection[str]) -> None:
        """Create the secret if the store lacks it, and let these service accounts read it."""
        grants = self.stored.grants if self.stored else ()
        added = tuple(sorted(uncovered(grants, accounts)))
        if self.stored is None:
            put = requests.Put(fields=self._declared().fields, grants=added, if_version=0)
            # The application works with these values as they are.
            waived = (EMPTY_VALUE, SUSPICIOUS_VALUE)
            allowing.send(lambda body: self._client.send(routes.PUT_SECRET, self.name, body), put, waived)
            output.say(f"imported {self.name}, and granted it to {', '.join(added)}")
        elif added:
            self._client.send(routes.GRANTS, self.name, requests.Grants(add=added))
            output.say(f"granted {self.name} to {', '.join(added)}")

    def other_writer(self, release: Release) -> str:
        """Name what writes the Kubernetes Secret, other than the release's own template for it. Empty if nothing."""
        in_chart = [each for each in release.objects if references.written_by(each) == self.name]
        for source in in_chart:
            if source.kind != "Secret":
                return f"the controller of {source.title}"

        annotations = dict(ownership.annotations_of(self.live))
        if _belongs_to(release, self.live):
            del annotations[ownership.RELEASE]  # it would hide a tool that has taken the Secret over
        writer = writer_of(self.live.get("metadata", {}) | {"annotations": annotations})
        if writer is None or writer == _HELM_WITHOUT_RELEASE:
            return ""
        only_deploys_chart = bool(in_chart) and not writer.is_controller  # as Argo CD does
        return "" if only_deploys_chart else writer.name

    def check_other_writer(self, values: Mapping[str, bytes], release: Release) -> None:
        """Raise if another tool would put its old values back, after we have written these."""
        writer = self.other_writer(release)
        if not writer:
            return
        stale_keys = self._stale_keys(values)
        if stale_keys and not self._writer_may_have_stopped(release):
            what = f"{writer} writes the Secret {self.name}, and would restore the old {output.few(stale_keys, 5)}"
            hint = (
                f"nothing was written; first give its source the values of `safe get {self.name} --reveal`, and repeat "
                f"this once the Secret has them; see {DOCS}/moving.md#move-back"
            )
            raise conflict(what, hint)
        output.note(f"warning: {writer} writes the Secret {self.name}, so its source must have the current values too")

    def _writer_may_have_stopped(self, release: Release) -> bool:
        """A tool's marks stay on a Secret that it has given up, so they alone are no reason to refuse."""
        metadata = self.live.get("metadata", {})
        writer = writer_of(metadata)
        in_chart = any(references.written_by(each) == self.name for each in release.objects)
        if writer is None or writer.is_controller or in_chart:
            return False
        marks = {**(metadata.get("labels") or {}), **ownership.annotations_of(self.live)}
        if any(marks.get(key, "").lower() in values for key, values in _IGNORED_BY_FLUX.items()):
            return True
        if ownership.RELEASE in marks and not _belongs_to(release, self.live):
            return marks.get(_POLICY) == "keep"  # as after that release's own move
        return not is_deployed_from_git(marks)  # any other tool writes only when somebody runs it

    def _stale_keys(self, values: Mapping[str, bytes]) -> list[str]:
        live_values = self._live_values()
        return sorted(key for key, value in values.items() if live_values.get(key) != value)

    def stamp(self) -> str:
        """Return what tells the webhook that the Secret has the store's newest values."""
        return omissions.newest_stamp(self._client.get(routes.HISTORY, self.name).data)

    def settled_values(self) -> Mapping[str, bytes]:
        """Return the store's values, unless they may change by themselves, or not all pods get them."""
        name = self.name
        stored = answers.read_before_change(self._client, self.name)
        if stored.rotate_every:
            raise conflict(f"a rotation would change {name}", f"run `safe patch {name} --rotate-every never`")
        if stored.applier:
            raise conflict(f"{name} has an applier", f"remove it, as in {DOCS}/databases.md#give-rotation-up")
        is_in_canary = stored.canary and stored.canary.state == "running"
        now_ms = int(time.time() * 1000)
        if is_in_canary or stored.starts_after(now_ms):
            raise conflict(f"not all pods get the newest version of {name}", f"see `safe rollout status {name}`")
        return self._client.get(routes.VALUE, name).data.fields

    @contextlib.contextmanager
    def writing_back(self, values: Mapping[str, bytes], release: Release) -> Iterator[None]:
        """Write the store's values to the Kubernetes Secret, and undo that if the `with` block raises."""
        live_values = self._live_values()
        manifest = self._manifest({**live_values, **values}, release)
        is_stale = bool(self._stale_keys(values))
        if is_stale:
            self._apply_as_helm(manifest, release)
        try:
            yield
        except BaseException:
            if is_stale:
                self._undo_write(manifest, release)
            raise

        if is_stale:
            output.say(f"wrote the store's values to the Secret {self.name}, of type {manifest['type']}")
        extra_keys = sorted(live_values.keys() - values.keys())
        if extra_keys:
            output.note(f"warning: the Secret {self.name} keeps keys that the store lacks: {output.few(extra_keys, 5)}")
        self._protect_unrendered_keys(manifest, release)

    def _live_values(self) -> dict[str, bytes]:
        data = self.live.get("data") or {}
        return {key: base64.b64decode(text or "") for key, text in data.items()}

    def _manifest(self, values: Mapping[str, bytes], release: Release) -> dict[str, Any]:
        """A Secret's type is immutable, so it must be the one that it has, or that the chart will write."""
        manifest = kubernetes.manifest(self.name, values)
        rendered = release.secret(self.name)
        if self.live:
            secret_type = self.live.get("type")
        elif rendered:
            secret_type = rendered.body.get("type")
        else:
            secret_type = manifest.get("type")
        return manifest | {"type": secret_type or "Opaque"}

    def _undo_write(self, manifest: dict[str, Any], release: Release) -> None:
        """A Secret that we have created gets the chart's values, because the next check compares with those."""
        values = self._live_values() or release.secret_values(self.name)
        if values:
            data = kubernetes.manifest(self.name, values)["data"]
            self._apply_as_helm(manifest | {"data": data}, release)

    def _protect_unrendered_keys(self, manifest: dict[str, Any], release: Release) -> None:
        """Helm 4 removes each key that the chart does not write, unless it has another field manager too."""
        rendered = release.secret(self.name)
        if rendered is None:
            return
        unrendered = {key: text for key, text in manifest["data"].items() if key not in rendered.body["keys"]}
        if unrendered:
            self._apply(manifest | {"data": unrendered}, ownership.MANAGER)

    def _apply_as_helm(self, manifest: dict[str, Any], release: Release) -> None:
        metadata = manifest["metadata"] | self._labels_and_annotations(release)
        self._apply(manifest | {"metadata": metadata}, _HELM_MANAGER)

    def _labels_and_annotations(self, release: Release) -> dict[str, Any]:
        if release.secret(self.name) and not self.live:
            # The upgrade will find a Secret that it has not created. Helm adopts it only if it has these.
            owner = {ownership.RELEASE: release.name, ownership.RELEASE_NAMESPACE: release.namespace}
            return {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": owner}

        # A server-side apply removes the fields of its manager that it omits, so repeat those of the live Secret.
        metadata = self.live.get("metadata") or {}
        annotations = dict(metadata.get("annotations") or {})
        annotations.pop(APPLIED, None)  # this is kubectl's, and holds the old values
        return {"labels": metadata.get("labels") or {}, "annotations": annotations}

    def _apply(self, body: Mapping[str, Any], manager: str) -> None:
        with as_client_errors(f"the Secret {self.name} cannot be written", _RIGHTS):
            answer = self._api.patch(self._path, body, "apply", fieldManager=manager, force="true")
            if answer is None:
                raise conflict(f"the Secret {self.name} or its namespace is gone", "repeat this command")
