"""Keeps this store's webhook configurations as they were applied, and determines which namespaces the store serves.

The *default* configuration, `raftsafe`, belongs to the first store, which serves all unlabeled namespaces. A namespace
with the label `raftsafe.io/store` is served by the store in the namespace that the label names, through that store's
own configuration. Each mutating configuration, which injects pods, has a validating one of the same name, which warns
about workloads.

A configuration is owned by its store's namespace, and is garbage collected with it. Otherwise the API server would keep
denying every pod that asks for injection.

https://kubernetes.io/docs/concepts/architecture/garbage-collection/

In a configuration, safe-control owns `caBundle`, the annotation `raftsafe.io/store` and an owner reference. Argo CD
does not delete an object that has an owner.

Whoever controls safe-control can deny what its webhooks receive, replace the CA that new pods trust, and read pod specs
in every namespace. A finalizer on the ConfigMap `raftsafe-ca` can keep a namespace from being deleted, and an owner
reference can make Kubernetes collect the webhook configurations. The safe-control of any store can redirect the
validating configuration `raftsafe` to itself. One that was installed from the manifests of 0.6.0 or earlier can also
manage keys, the KMS, quotas and recovery in every store. The Event of a denied restart quotes the denial, whose text
any webhook can choose.

safe-control does not revert an edit if Helm, server-side apply or another controller manages the configuration. It may
not widen a webhook, so it cannot restore an overlay that matches more requests than raftsafe's own manifest.

If the default store is removed, another becomes the default. A store in the namespace `raftsafe` applies the default
configuration itself, so Helm and server-side apply report a conflict if another store already has it. `helm uninstall`
leaves the default configuration of a store in any other namespace.
"""

import base64
import functools
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftsafe.install.installation import CONTROL, MUTATING, STATEFULSET, STORE_LABEL, VALIDATING, WEBHOOK, webhook_name
from raftsafe.kube import ownership
from raftsafe.kube.api import NAMES_ONLY, Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
lazy from raftsafe.install import manifests  # a YAML parser costs memory, and most installations never need it

log = logging.getLogger("safe-control")

API_GROUP: Final = kube_paths.root("admissionregistration.k8s.io/v1")
NAMESPACES: Final = kube_paths.NAMESPACES.everywhere()
TAKE_OVER_SECONDS: Final = 30.0
"""How long the default configuration must be missing before another store creates it. Its previous owner, if it still
exists, recreates it sooner.
"""
RECREATE_AFTER_SECONDS: Final = 1.0
"""How long a configuration must be missing before it is recreated. `helm uninstall` deletes it first and keeps the
namespace, but has deleted the StatefulSet by then.
"""
_RECREATED: Final = ("name", "labels", "annotations", "ownerReferences")
"""The metadata that a recreated configuration gets from the deleted one."""


def owner(configuration: Mapping[str, Any]) -> str:
    """Return the namespace of the store that owns a configuration. The annotation takes precedence over the Service,
    because a later installation may have been applied over it.
    """
    annotated = ownership.annotations_of(configuration).get(STORE_LABEL)
    hooks: Sequence[MutableDocument] = configuration.get("webhooks") or ({},)
    return str(annotated or ((hooks[0].get("clientConfig") or {}).get("service") or {}).get("namespace") or "")


def _is_contested(configuration: Mapping[str, Any]) -> bool:
    """Return whether another controller manages a part of the configuration's webhooks."""
    return any("f:webhooks" in manager["fieldsV1"] for manager in ownership.tools(configuration))


def upgraded(existing: MutableDocument, packaged: MutableDocument) -> MutableDocument:
    """Return a configuration that safe-control created, updated with the webhooks and annotations of `packaged`, which
    is from this release's manifests.

    The annotations ask other controllers not to edit the webhooks. If one has edited them although the annotations were
    already there, the configuration is returned unchanged.
    """
    annotations = {**ownership.annotations_of(existing), **ownership.annotations_of(packaged)}
    if _is_contested(existing) and annotations == ownership.annotations_of(existing):
        return existing
    return {
        **existing,
        "metadata": {**existing["metadata"], "annotations": annotations},
        "webhooks": packaged["webhooks"],
    }


def desired_webhooks(configuration: Mapping[str, Any], namespace: str, authority: str) -> list[MutableDocument]:
    """Return the configuration's webhooks as they were applied, set to call the store in `namespace` and to trust the
    CA `authority`.
    """
    # Using the applied webhooks undoes manual edits. If another controller has edited them, the live ones are used
    # instead, because it would only repeat its edit.
    applied = {} if _is_contested(configuration) else ownership.last_applied(configuration)
    hooks = applied.get("webhooks") or configuration.get("webhooks") or ()
    bundle = base64.b64encode(authority.encode()).decode()
    webhooks = []
    for hook in hooks:
        client = hook.get("clientConfig") or {}
        service = {**(client.get("service") or {}), "namespace": namespace}
        webhooks.append({**hook, "clientConfig": {**client, "service": service, "caBundle": bundle}})
    return webhooks


def runtime_fields(configuration: Mapping[str, Any]) -> MutableDocument:
    """Return the fields that safe-control sets and that no manifest has, in the format of managedFields."""
    namespace_owners = (
        reference
        for reference in configuration["metadata"].get("ownerReferences", ())
        if reference["kind"] == "Namespace"
    )
    metadata: MutableDocument = {"f:annotations": {f"f:{STORE_LABEL}": {}}}
    references: MutableDocument = {f'k:{{"uid":"{reference["uid"]}"}}': {} for reference in namespace_owners}
    if references:
        metadata["f:ownerReferences"] = references
    bundle: MutableDocument = {"f:clientConfig": {"f:caBundle": {}}}
    hooks = {f'k:{{"name":"{hook["name"]}"}}': bundle for hook in configuration.get("webhooks", ())}
    return {"f:metadata": metadata, "f:webhooks": hooks}


@functools.cache
def _packaged(name: str, kind: str) -> MutableDocument:
    """Return the configuration from this release's manifests."""
    return manifests.webhook(name, kind)


class Webhooks:
    """Reconciles the configurations. After a `refresh`, `namespace in webhooks` is true if this store serves it."""

    def __init__(self, api: Api, namespace: str, now: Callable[[], float] = time.monotonic) -> None:
        self._api = api
        self._namespace = namespace
        self._now = now
        self._mutating = _Configurations(MUTATING, api, namespace, now)
        self._validating = _Configurations(VALIDATING, api, namespace, now)
        self._validating_failed = False  # so that a lasting failure is logged only once
        # For each labeled namespace, the namespace of the store that serves it. None until the first `refresh`.
        self._store_by_namespace: dict[str, str] | None = None
        self._owns_default = False

    def __contains__(self, namespace: object) -> bool:
        """Return whether this store serves the namespace. Raises UnavailableError before the first `refresh`."""
        if self._store_by_namespace is None:
            raise UnavailableError("the namespaces that this store serves are not known yet")
        store_namespace = self._store_by_namespace.get(str(namespace))
        return self._owns_default if store_namespace is None else store_namespace == self._namespace

    @property
    def has_missing(self) -> bool:
        """Whether a configuration was missing at the last refresh, in which case the next should follow soon."""
        return bool(self._mutating.missing_since or self._validating.missing_since)

    def refresh(self, authority: str) -> None:
        """Reconcile this store's configurations, and read which namespaces it serves.

        `authority` is the CA of the webhook's certificate. If it is empty, nothing is written. Raises UnavailableError
        or ForbiddenError.
        """
        self._owns_default = self._reconcile_default(authority)
        if (own := webhook_name(self._namespace)) != WEBHOOK:
            self._mutating.reconcile(own, self._mutating.read(own), authority)
        # Besides the namespaces that name it, the owner of the default configuration serves all unlabeled ones.
        self._store_by_namespace = self._read_namespace_labels()
        self._reconcile_validating(authority)

    def _read_namespace_labels(self) -> dict[str, str]:
        """Return the store that each labeled namespace names, by namespace."""
        try:
            namespaces = list(self._api.items(NAMESPACES, accept=NAMES_ONLY, labelSelector=STORE_LABEL))
        except ForbiddenError:  # the manifests predate this image, and do not support the label
            return {}
        return {item["metadata"]["name"]: item["metadata"]["labels"][STORE_LABEL] for item in namespaces}

    def _reconcile_default(self, authority: str) -> bool:
        """Reconcile the default configuration if this store owns it or may take it over, and return whether it does."""
        existing = self._mutating.read(WEBHOOK)
        if (
            existing is None
            and not self._owns_default
            and self._now() - self._mutating.missing_since[WEBHOOK] < TAKE_OVER_SECONDS
        ):
            return False
        if existing is not None and owner(existing) != self._namespace:
            return False
        self._mutating.reconcile(WEBHOOK, existing, authority)
        return True

    def _reconcile_validating(self, authority: str) -> None:
        """Reconcile this store's validating configurations, including the default one if it owns the default mutating
        one.

        They only add warnings, so a failure must not stop the controller. It is
        logged once until the next success.
        """
        names = {webhook_name(self._namespace)} - {WEBHOOK}
        if self._owns_default:
            names.add(WEBHOOK)
        else:
            self._validating.missing_since.pop(WEBHOOK, None)
        try:
            for name in sorted(names):
                self._validating.reconcile(name, self._validating.read(name), authority)
        except (ForbiddenError, UnavailableError) as error:
            self._validating.missing_since.clear()
            if not self._validating_failed:
                log.warning("cannot update the %s, so workloads may get no warnings: %s", VALIDATING, error)
            self._validating_failed = True
        else:
            self._validating_failed = False


class _Configurations:
    """Reads and restores the webhook configurations of one kind."""

    def __init__(self, kind: str, api: Api, namespace: str, now: Callable[[], float]) -> None:
        self._kind = kind
        self._api = api
        self._namespace = namespace
        self._now = now
        self._last_stored: dict[str, MutableDocument] = {}
        """The last stored form of each configuration, from which a deleted one is recreated."""
        self._reconciled: dict[str, object] = {}
        """The resourceVersion and CA with which each configuration was last reconciled."""
        self.missing_since: dict[str, float] = {}
        """When each configuration that does not exist was first found missing, by name."""

    def _path(self, name: str) -> str:
        return kube_paths.below(API_GROUP, f"{self._kind.lower()}s", name)

    def read(self, name: str) -> MutableDocument | None:
        """Return a configuration or None, and track since when it has been missing."""
        existing = self._api.get(self._path(name))
        if existing is None:
            self.missing_since.setdefault(name, self._now())
        else:
            self.missing_since.pop(name, None)
        return existing

    def reconcile(self, name: str, existing: MutableDocument | None, authority: str) -> None:
        """Create or update the configuration so that it matches its manifest and trusts the CA `authority`.

        `existing` is the configuration as it was just read, or None if it is missing.
        """
        if not authority:
            return  # the webhook has no certificate yet
        if existing is None and self._may_be_uninstalled(name):
            return  # it must not come back after an uninstallation
        if existing is not None and self._reconciled.get(name) == (existing["metadata"]["resourceVersion"], authority):
            return  # neither the configuration nor the CA has changed since the last call
        source = self._source(name, existing)  # what it should be: the existing one, an earlier one or the packaged one
        metadata = self._metadata(name, source)
        if metadata is None:
            return  # the store's namespace is being deleted
        body = {**source, "metadata": metadata, "webhooks": desired_webhooks(source, self._namespace, authority)}
        try:
            stored = self._write(name, existing, body)
        except ForbiddenError:
            # The admission policy denies restoring an overlay that matches more than the packaged webhooks. It allows
            # keeping the present ones, and creating the packaged ones.
            allowed = {"webhooks": (existing or _packaged(name, self._kind)).get("webhooks")}
            webhooks = desired_webhooks(allowed, self._namespace, authority)
            if webhooks == body["webhooks"]:
                raise
            stored = self._write(name, existing, {**body, "webhooks": webhooks})
            log.warning("the %s %s may not be restored as it was applied: apply it again", self._kind, name)
        # `stored` is None if somebody else changed the configuration meanwhile. The next call then tries again.
        if stored is not None:
            # A recreated configuration has lost the record of who owns which field, so take that from its source.
            with_owners = stored if existing else source
            stored = self._release_fields(self._path(name), stored, with_owners)
        if stored is not None:
            self._last_stored[name] = stored
            self._reconciled[name] = (stored["metadata"]["resourceVersion"], authority)
            self.missing_since.pop(name, None)

    def _write(self, name: str, existing: MutableDocument | None, body: MutableDocument) -> MutableDocument | None:
        """Create the configuration or replace `existing`. Return None if somebody else has changed it meanwhile."""
        if existing is None:
            metadata = {key: body["metadata"][key] for key in _RECREATED if key in body["metadata"]}
            # The role is limited to this name, and server-side apply is the only way to create an object that has the
            # name in the request's path.
            created = {**body, "metadata": metadata}
            stored = self._api.patch(self._path(name), created, "apply", fieldManager=CONTROL, force="true")
            log.warning("the %s %s was missing, and has been created", self._kind, name)
            return stored
        stored = self._api.replace(self._path(name), body)
        if stored is not None and stored["webhooks"] != existing.get("webhooks"):
            log.info("the %s %s now matches its manifest and has the webhook's CA", self._kind, name)
        return stored

    def _source(self, name: str, existing: MutableDocument | None) -> MutableDocument:
        """Return the document on which to base the configuration.

        The manifests of a store outside the namespace `raftsafe` do not include the default configuration. Such a store
        therefore upgrades it itself, unless somebody has applied their own.
        """
        if name == webhook_name(self._namespace):
            return existing or self._last_stored.get(name) or _packaged(name, self._kind)
        if existing is None:
            return _packaged(name, self._kind)
        return existing if ownership.is_applied(existing) else upgraded(existing, _packaged(name, self._kind))

    def _release_fields(self, path: str, stored: MutableDocument, before: MutableDocument) -> MutableDocument | None:
        """Give up ownership of the fields that were restored, so that the next server-side apply does not conflict. The
        other field managers keep what they owned in `before`.
        """
        # Nothing is left to give up if safe-control's field managers own only the fields that no manifest has.
        own_fields = runtime_fields(stored)
        if all(
            manager["fieldsV1"] == own_fields
            for manager in ownership.managers(stored)
            if manager["manager"] in ownership.OURS
        ):
            return stored
        entry = {"manager": ownership.MANAGER, "operation": "Update", "apiVersion": stored["apiVersion"]}
        others = [manager for manager in ownership.managers(before) if manager["manager"] not in ownership.OURS]
        managers = [*others, {**entry, "fieldsType": "FieldsV1", "fieldsV1": own_fields}]
        return self._api.replace(path, {**stored, "metadata": {**stored["metadata"], "managedFields": managers}})

    def _may_be_uninstalled(self, name: str) -> bool:
        """Return whether a missing configuration was, or may have been, deleted together with the store."""
        if self._now() - self.missing_since[name] < RECREATE_AFTER_SECONDS:
            return True
        return self._api.get(kube_paths.STATEFUL_SETS.one(self._namespace, STATEFULSET)) is None

    def _metadata(self, name: str, source: MutableDocument) -> MutableDocument | None:
        """Return the configuration's metadata, with the store's namespace as its owner. Return None if that namespace
        is being deleted, since a configuration created now would be left behind.
        """
        original = source["metadata"]
        metadata = {
            **original,
            "name": name,
            "annotations": {**ownership.annotations_of(source), STORE_LABEL: self._namespace},
        }
        try:
            namespace = self._api.get(kube_paths.NAMESPACES.named(self._namespace))
        except ForbiddenError:
            return metadata
        if namespace is None or namespace["metadata"].get("deletionTimestamp"):
            return None
        reference = {
            "apiVersion": "v1",
            "kind": "Namespace",
            "name": self._namespace,
            "uid": namespace["metadata"]["uid"],
        }
        others = (other for other in original.get("ownerReferences", ()) if other["kind"] != "Namespace")
        return {**metadata, "ownerReferences": [*others, reference]}
