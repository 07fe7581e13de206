"""Revokes every grant to the service accounts of a deleted namespace. No value or setting is changed.

A deletion is recorded in the ledger first, so it outlasts an outage of the store and a restart of safe-control. Until
the grants are revoked, a new namespace of that name gets no CA bundle, without which its injected pods do not start.

An applier loses its grant like any other service account. It stays the secret's applier, so that pods elsewhere get no
value that their database has not accepted. A grant that a SafeSecret declares stays: its manifest decides.
"""

import logging
from collections.abc import Collection, Iterator
from typing import Final

from raftsafe.client import accounts
from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.control.controller import bundle
from raftsafe.control.controller.namespaces import ledger
from raftsafe.control.controller.namespaces.ledger import DELETED, Ledger, Namespace
from raftsafe.control.controller.store import Store
from raftsafe.control.injector.patch import INJECTED
from raftsafe.kube.api import NAMES_ONLY, Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import requests, routes
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

log = logging.getLogger("safe-control")

NAMESPACES: Final = kube_paths.NAMESPACES.everywhere()
_SECRETS_PER_PASS: Final = 200
"""How many secrets are changed before other tasks get their turn."""


def inherits_grants(api: Api, store_namespace: str, name: str) -> bool:
    """Return whether the namespace may still have the grants of a deleted one. Raises UnavailableError."""
    try:
        entry = ledger.decode(api.get(kube_paths.CONFIG_MAPS.one(store_namespace, ledger.NAME))).get(name)
    except ForbiddenError:  # the manifests predate this image, so nothing would ever end the wait
        return False
    if entry in (None, DELETED):
        return entry == DELETED
    document = api.get(kube_paths.NAMESPACES.named(name))
    return document is not None and ledger.is_replaced(entry, Namespace.of(document))


class Deletions:
    """Follows the namespaces of the cluster, for the store in `namespace`."""

    def __init__(self, api: Api, store: Store, namespace: str) -> None:
        self._api = api
        self._store = store
        self._namespace = namespace
        self._path = kube_paths.CONFIG_MAPS.one(namespace, ledger.NAME)
        self.emptying: Collection[str] = ()
        """The terminating namespaces that still had injected pods or SafeSecrets in the last pass."""

    def reconcile(self) -> bool:
        """Update the ledger and revoke what is due. Return whether more is due.

        Raises UnavailableError or ForbiddenError.
        """
        # The ledger is read first, so that it cannot list a namespace that is newer than the list.
        config_map = self._api.get(self._path) or self._create_config_map()
        known = ledger.decode(config_map)
        existing = self._list_namespaces()
        terminating = {name for name, each in existing.items() if each.is_terminating}
        self.emptying = {name for name in terminating if known.get(name) != ledger.REVOKED and self._is_in_use(name)}
        emptied = terminating.difference(self.emptying)
        replaced = (name for name, each in existing.items() if ledger.is_replaced(known.get(name), each))
        served = {name for name in replaced if self._api.get(kube_paths.CONFIG_MAPS.one(name, bundle.BUNDLE))}
        entries = ledger.updated(known, existing, emptied, served)
        config_map = self._save(entries, config_map)
        deleted = {name for name, entry in entries.items() if entry == DELETED}
        if not deleted:
            return False
        if not self._revoke(deleted):
            return True
        self._save(ledger.after_revocation(existing, emptied), config_map)
        return False

    def _create_config_map(self) -> Document:
        document = {"metadata": {"name": ledger.NAME, "labels": bundle.LABELS}}
        created = self._api.create(kube_paths.CONFIG_MAPS.within(self._namespace), document)
        if created is None:
            raise UnavailableError(f"the ConfigMap {ledger.NAME} was created by someone else")
        return created

    def _save(self, entries: Ledger, config_map: Document) -> Document:
        """Write the ledger if it has changed, and return the ConfigMap as it is then."""
        if entries == ledger.decode(config_map):
            return config_map
        saved = self._api.replace(self._path, ledger.encode(entries, config_map))
        if saved is None:
            raise UnavailableError(f"the ConfigMap {ledger.NAME} was changed by someone else")
        return saved

    def _list_namespaces(self) -> dict[str, Namespace]:
        existing = {each["metadata"]["name"]: Namespace.of(each) for each in self._api.items(NAMESPACES, NAMES_ONLY)}
        if self._namespace not in existing:  # status 404, as from a proxy, yields an empty list
            raise UnavailableError("the list of namespaces is incomplete")
        return existing

    def _is_in_use(self, name: str) -> bool:
        pods = self._api.items(kube_paths.PODS.within(name), NAMES_ONLY, labelSelector=INJECTED)
        return any(pods) or any(self._api.items(kube_paths.SAFE_SECRETS.within(name), NAMES_ONLY))

    def _revoke(self, deleted: Collection[str]) -> bool:
        """Revoke the grants to these namespaces, and return whether none is left."""
        try:
            for count, (name, grants) in enumerate(self._grants_to(deleted)):
                if count == _SECRETS_PER_PASS:
                    return False
                with Tolerating("not_found"):  # it has been purged meanwhile
                    self._store.send(routes.GRANTS, name, requests.Grants(remove=grants))
                    log.info("%s is revoked from %s, whose namespace was deleted", name, ", ".join(grants))
        except ClientError as error:
            raise UnavailableError(f"the grants of deleted namespaces are not revoked yet: {error.message}") from None
        return True

    def _grants_to(self, deleted: Collection[str]) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield each secret with its grants to these namespaces, except for those that its SafeSecret declares."""
        for secret in self._store.secrets():
            grants = {grant for grant in secret.grants if grant.partition("/")[0] in deleted}
            if grants and (undeclared := grants - self._declared_grants(secret.name)):
                yield secret.name, tuple(sorted(undeclared))

    def _declared_grants(self, secret: str) -> set[str]:
        namespace, _, name = secret.partition("/")
        resource = self._api.get(kube_paths.SAFE_SECRETS.one(namespace, name))
        if resource is None or resource["metadata"].get("deletionTimestamp"):
            return set()
        return set(accounts.with_namespace(resource["spec"], namespace).get("grants") or ())
