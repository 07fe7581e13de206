"""Keeps the store's identity in Kubernetes: the Secret with its keys, and the ConfigMap that records its root key.

No pod can start without them, so a running node restores both from memory. It replaces a Secret only if the Secret or
the ConfigMap confirms the node's own root key, if both are missing, or if the Secret has an earlier revision of this
store's identity, as after etcd is restored. That revision is not saved, because it may contain retired keys. Unknown
content is saved in a copy first, because it may be the last copy of another store's keys.

The Secret is also how nodes learn that a key was rotated, or that the KMS was turned on or off. Each change is one
write of a higher *revision*, which the other nodes load. So a crash leaves either the old state or the new one.

With a KMS, the Secret holds the identity encrypted, with a plaintext label that names its store and revision.
"""

import contextlib
import hashlib
import json
import logging
from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

from raftsafe.model.errors import Retry
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto import encrypted_identity, rings
from raftsafe.node.crypto.encrypted_identity import EncryptedIdentity, Label
from raftsafe.node.crypto.rings import ROOT, Rings
from raftsafe.node.keys import identity_secret as stored
from raftsafe.node.keys.identity_secret import NAME, Data, Plural, data_of, secret_data
from raftsafe.node.keys.kms import KmsError
from raftsafe.node.keys.kms_monitor import KmsMonitor
from raftsafe.node.keys.kms_plan import Observation, SecretAction, SecretContent, decide
from raftsafe.node.keys.node_keys import CONCURRENT_CHANGE_MESSAGE, IdentityChange, NodeKeys
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi

log = logging.getLogger("node.identity")

RECONCILE_INTERVAL_SECONDS: Final = (4.0, 6.0)
"""The range of the random interval between reconciliations, so that the nodes do not act at the same time."""
WRITTEN_STATUSES: Final = (HTTPStatus.OK, HTTPStatus.CREATED)
NO_PLUGIN: Final = "this node has no KMS plugin"


def is_own_root_key(own_id: str, secret_id: str, configmap_id: str) -> bool:
    """Return whether this node's root key is the store's, given the IDs in the Secret and the ConfigMap ("" if
    missing).

    One of the two may be wrong, or both may be missing. If neither names this node's key, they belong to another store.
    """
    return own_id in (secret_id, configmap_id) or not (secret_id or configmap_id)


class IdentityKeeper:
    """The node_keys.Keeper for a store in Kubernetes. `kms` is None if this node has no KMS plugin."""

    def __init__(
        self,
        api: KubeApi,
        namespace: str,
        keys: NodeKeys,
        clock: Clock,
        audit: NodeAudit,
        kms: KmsMonitor | None = None,
    ) -> None:
        self._objects = stored.IdentityObjects(api, namespace)
        self._namespace = namespace
        self._clock = clock
        self._keys = keys
        self._audit = audit
        self._kms = kms
        self._seen: EncryptedIdentity | None = None
        """The last encrypted identity of this store that was in the Secret."""
        self._verified: EncryptedIdentity | None = None
        """The last encrypted identity that this node decrypted or wrote."""
        self.restart_trouble = ""
        """Why a new pod would not get this node's keys from the two objects, as they were last read, or "" if it would.

        Whether a KMS can decrypt an intact Secret is reported by `kms_problem`.
        """

    def next_interval(self) -> float:
        """Return the seconds to wait before the next call of `reconcile`."""
        return self._clock.uniform(*RECONCILE_INTERVAL_SECONDS)

    @property
    def encrypted(self) -> EncryptedIdentity | None:
        """The encrypted identity that a starting pod would have to decrypt, or None if this node knows of none."""
        seen = self._seen
        own = self._keys.rings
        # If this node's revision is in plaintext, only a later one can be encrypted.
        oldest_relevant = own.revision + 1 if own.kms is None else own.revision
        return seen if seen is not None and seen.label.revision >= oldest_relevant else None

    async def reconcile(self) -> str | None:
        """Check the KMS, load a newer identity, and repair the Secret and the ConfigMap if necessary.

        Return the problem that remains, if any. Raises ApiUnavailable.
        """
        if self._kms is not None:
            await self._kms.check(self.encrypted)
        return await self._repair_objects()

    async def load_newer(self) -> None:
        """Load the identity from the Secret if it is newer than this node's. Raises ApiUnavailable."""
        await self._load(data_of(await self._objects.get("secrets")))

    async def change(self, step: IdentityChange) -> None:
        """Apply `step` to the identity, write the result to the Secret, and use it.

        Raises Retry on failure. If the write took effect nevertheless, the next reconciliation loads it.
        """
        before = self._keys.rings
        with _as_retry():
            secret = await self._objects.get("secrets")
            # Change only a Secret that holds exactly this node's identity, so that no other change is overwritten.
            if secret is None or data_of(secret) != self._expected_data() or self._keys.rings is not before:
                raise Retry(self._decryption_problem() or CONCURRENT_CHANGE_MESSAGE, hint="try again")
            if (changed := step(before)) is not before:
                await self._commit(secret, changed)

    async def refresh(self) -> None:
        """Load a newer identity on behalf of a request. Raises Retry if the API server is unavailable."""
        with _as_retry():
            await self.load_newer()

    async def store_plaintext(self) -> None:
        """Turn the KMS off. This works without the KMS if the Secret has this node's revision. Raises Retry.

        It refuses to overwrite a newer revision, or data that is not this store's identity.
        """
        delete = f"kubectl -n {self._namespace} delete secret {NAME}"
        with _as_retry():
            secret = await self._objects.get("secrets")
            await self._load(data_of(secret))
            own = self._keys.rings
            content = self._classify(data_of(secret))
            if content is SecretContent.NEWER or self._member_ahead():
                hint = f"the Secret is newer than this node's keys. If no node can decrypt it, retry after: {delete}"
                raise Retry(self._decryption_problem() or CONCURRENT_CHANGE_MESSAGE, hint=hint)
            if content is SecretContent.OTHER and self._foreign_data(data_of(secret)):
                hint = f"save a copy of it, and retry after: {delete}"
                raise Retry(f"the Secret {NAME} contains data that is not this store's identity", hint=hint)
            if own.kms is not None or content is SecretContent.OTHER:
                await self._commit(secret, own.without_kms())

    # Reading the Secret.
    async def _load(self, data: Data) -> None:
        """Load the identity in the Secret's data if it is a newer revision of this store's.

        If it is encrypted, also remember it, and verify that this node's plugin can decrypt it.
        """
        # The usual case: the Secret holds what this node already uses.
        if data == self._expected_data():
            self._seen = self._verified if self._keys.rings.kms else None
            return
        # This file exists in every plaintext identity that has been changed at least once.
        if rings.FILE in data:
            self._activate_if_newer(stored.rings_in(stored.files_of(data)))
        encrypted = self._own_encrypted(data)
        if encrypted is not None and encrypted.label.revision >= self._keys.rings.revision:
            self._seen = encrypted
            # Decrypt it only once, and not while the plugin is known to be failing.
            if self._kms is not None and not self._kms.report.failure and encrypted != self._verified:
                with contextlib.suppress(KmsError):  # The monitor reports the failure.
                    self._activate_if_newer(decrypted := stored.rings_in(await self._kms.decrypt(encrypted)))
                    if decrypted == self._keys.rings:
                        self._verified = encrypted
        # A starting pod would have nothing to decrypt, so an earlier failure to decrypt no longer matters.
        if self._kms is not None and self.encrypted is None:
            self._kms.mark_readable()

    def _activate_if_newer(self, candidate: Rings | None) -> None:
        """Use `candidate` if it has a higher revision and contains this node's root key, which shows it is this
        store's.
        """
        own = self._keys.rings
        if (
            candidate
            and candidate.revision > own.revision
            and self._keys.root.id in {key.id for key in candidate[ROOT].keys}
        ):
            self._keys.activate(candidate)

    def _expected_data(self) -> Data | None:
        """Return the data that the Secret should have, or None if producing it needs the KMS."""
        own = self._keys.rings
        verified = self._verified
        if own.kms is None:
            return secret_data(own)
        return secret_data(verified) if verified and verified.label.revision == own.revision else None

    def _own_encrypted(self, data: Data) -> EncryptedIdentity | None:
        """Return the encrypted identity in the Secret's data, if it is labelled as this store's."""
        encrypted = stored.encrypted_in(data)
        return encrypted if encrypted and encrypted.label.store == Label.of(self._keys.rings).store else None

    def _is_earlier_revision(self, data: Data) -> bool:
        """Return whether the Secret's data is an earlier revision of this store's identity, encrypted or not."""
        if encrypted := stored.encrypted_in(data):
            return encrypted.label.precedes(self._keys.rings)
        identity = stored.rings_in(stored.files_of(data))
        return identity is not None and Label.of(identity).precedes(self._keys.rings)

    def _classify(self, data: Data) -> SecretContent:
        """Compare the Secret's data with the identity that this node uses."""
        own = self._keys.rings
        encrypted = self._own_encrypted(data)
        if encrypted is not None and encrypted.label.revision > own.revision:
            return SecretContent.NEWER
        if encrypted is not None and encrypted.label.revision == own.revision and own.kms is not None:
            # It is unreadable if this node has not decrypted it, or can no longer do so and there is no plaintext
            # beside it.
            cannot_decrypt = self._kms is None or self._kms.report.unreadable
            if encrypted != self._verified or (cannot_decrypt and not stored.plaintext_part(data)):
                return SecretContent.UNREADABLE
        return SecretContent.SAME if data == self._expected_data() else SecretContent.OTHER

    def _member_ahead(self) -> bool:
        """Return whether a member has announced a newer revision. This is only checked with a KMS plugin."""
        return self._kms is not None and self._kms.member_has(self._keys.rings.revision + 1)

    def kms_problem(self) -> str | None:
        """Return why this node cannot decrypt or encrypt the identity with the KMS, or None if it can."""
        if self._kms is None:
            return NO_PLUGIN
        return self._kms.report.failure or self._kms.report.unreadable or None

    def _decryption_problem(self) -> str | None:
        """Return why this node cannot decrypt the stored identity, or None if it can or that is not encrypted."""
        return self.kms_problem() if self.encrypted is not None else None

    # Writing the Secret.
    async def _repair_objects(self) -> str | None:
        """Load a newer identity, and then restore the Secret and the ConfigMap. Return any problem that remains."""
        secret = await self._objects.get("secrets")
        configmap = await self._objects.get("configmaps")
        await self._load(data_of(secret))
        observation = self._observe(data_of(secret))
        problem = await self._repair(secret, configmap, observation)
        recorded_id = self._normalize_root_key_id(data_of(configmap).get("root-key", ""))
        blocks_start = observation.content is SecretContent.OTHER or recorded_id != self._keys.root.id
        self.restart_trouble = problem if problem and blocks_start else ""
        return problem

    async def _repair(
        self, secret: MutableDocument | None, configmap: MutableDocument | None, observation: Observation
    ) -> str | None:
        """Write whichever of the two objects needs it. Return any problem that remains."""
        own = self._keys.rings
        action = decide(observation)
        expected = stored.configmap_data(own)
        configmap_is_due = data_of(configmap) != expected and not observation.behind
        if action is SecretAction.NOTHING and not configmap_is_due:
            return None
        if obstacle := self._reason_not_to_write(secret, configmap, observation.content, action):
            return obstacle
        problem = await self._repair_secret(secret, observation.content, action)
        # The Secret comes first: a ConfigMap without it would record a key that is stored nowhere.
        secret_is_lost = observation.content is SecretContent.OTHER and (problem or action is SecretAction.WAIT)
        # The identity can change while the Secret is being written. `expected` is then out of date.
        identity_has_changed = own is not self._keys.rings
        if not configmap_is_due or secret_is_lost or identity_has_changed:
            return problem
        status = await self._objects.put("configmaps", configmap, expected)
        return _report_restore("configmaps", configmap, status) or problem

    def _reason_not_to_write(
        self,
        secret: MutableDocument | None,
        configmap: MutableDocument | None,
        content: SecretContent,
        action: SecretAction,
    ) -> str | None:
        """Return why neither the Secret nor the ConfigMap may be written, or None if they may.

        They are left alone if they may belong to another store, or if this node would write plaintext although the
        ConfigMap says that the KMS is on.
        """
        own_id = self._keys.root.id
        secret_id = stored.root_key_in(data_of(secret)) if secret else ""
        configmap_id = data_of(configmap).get("root-key", "")
        is_ours = is_own_root_key(own_id, *map(self._normalize_root_key_id, (secret_id, configmap_id)))
        if content is not SecretContent.NEWER and not is_ours and not self._is_earlier_revision(data_of(secret)):
            return (
                f"the Secret {NAME} has root key {secret_id or 'none'}, its ConfigMap records "
                f"{configmap_id or 'none'}, and this node uses {own_id}: nothing was changed. If this is the correct "
                f"store, delete both: kubectl -n {self._namespace} delete secret,configmap {NAME}"
            )
        if action is SecretAction.RESTORE and self._keys.rings.kms is None and "kms" in data_of(configmap):
            return (
                f"the Secret {NAME} is not restored in plaintext, because its ConfigMap says that the KMS is on. If no "
                f"other node restores it: kubectl -n {self._namespace} delete configmap {NAME}"
            )
        return None

    async def _repair_secret(
        self, secret: MutableDocument | None, content: SecretContent, action: SecretAction
    ) -> str | None:
        """Carry out `action` on the Secret, and return the problem that remains, if any."""
        if action is SecretAction.NOTHING:
            return None
        if action is SecretAction.WAIT:
            return self._decryption_problem()
        try:
            return await self._write_secret(secret, content, action)
        except KmsError as error:
            return f"the Secret {NAME} cannot be written: {error.message}"

    def _observe(self, data: Data) -> Observation:
        """Collect the facts for deciding what to do about the Secret."""
        # The monitor is None if this node has no KMS plugin.
        monitor = self._kms
        encrypted = self.encrypted
        content = self._classify(data)
        # If this node's identity is from a time when the KMS was off, `encrypted` can only be a later revision.
        has_missed_encryption = self._keys.rings.kms is None and encrypted is not None
        return Observation(
            content=content,
            restorable=self._expected_data() is not None,
            behind=content is SecretContent.NEWER or self._member_ahead() or has_missed_encryption,
            may_repair=bool(monitor and monitor.may_repair()),
            should_rewrap=bool(monitor and encrypted and monitor.should_rewrap(encrypted)),
        )

    def _normalize_root_key_id(self, root_key: str) -> str:
        """Return the current root key's ID if `root_key` is any of this node's root keys, and otherwise `root_key`.

        During a rotation the objects may name the previous or the next root key, which still belongs to this store.
        """
        return self._keys.root.id if root_key in {key.id for key in self._keys.rings[ROOT].keys} else root_key

    async def _write_secret(
        self, present: MutableDocument | None, content: SecretContent, action: SecretAction
    ) -> str | None:
        """Write this node's identity to the Secret, after saving any unknown data in it. Audit the write.

        Return the problem if it fails. Raises KmsError.
        """
        own = self._keys.rings
        data = self._expected_data()
        encrypted = None
        if action is SecretAction.ENCRYPT or data is None:
            encrypted = await self._encrypt(own.files(), Label.of(own))
            data = secret_data(encrypted)
        copy_name = None
        if foreign := self._foreign_data(data_of(present)):
            copy_name = await self._save_copy(foreign, encrypt=own.kms is not None)
            if copy_name is None:
                return f"the Secret {NAME} was modified, and the modified data could not be saved separately"
        status = await self._objects.put("secrets", present, data)
        if status in WRITTEN_STATUSES:
            if encrypted is not None:
                self._record_written(encrypted)
            # The Secret already had this revision, so this is a re-encryption and not a restore.
            if encrypted is not None and content is not SecretContent.OTHER:
                log.warning("the identity was re-encrypted with KMS key %r", encrypted.key.key_id)
                self._audit.write("keys.identity_encrypted", key_id=encrypted.key.key_id)
                return None
            self._audit.write("keys.identity_restored", key=ROOT, key_id=self._keys.root.id, kept_as=copy_name)
        return _report_restore("secrets", present, status)

    async def _save_copy(self, data: Data, *, encrypt: bool) -> str | None:
        """Save data in a Secret that is named after its hash. Return that name, or None on failure. Raises KmsError."""
        name = f"{NAME}-{hashlib.sha256(json.dumps(data, sort_keys=True).encode()).hexdigest()[:8]}"
        if encrypt and stored.plaintext_part(data):
            # The label names no store and no revision, because the data is not known to be this store's.
            label = Label("", 0, stored.root_key_in(data))
            data = secret_data(await self._encrypt(stored.files_of(data), label))
        if await self._objects.save_copy(name, data) not in (HTTPStatus.CREATED, HTTPStatus.CONFLICT):
            return None
        log.warning("the Secret %s was modified; its data was saved as %s", NAME, name)
        return name

    def _foreign_data(self, data: Data) -> Data:
        """Return the part of the Secret's data that must be saved before it is overwritten.

        That is everything except this store's identity, in this or an earlier revision.
        """
        own = self._keys.rings
        rest = dict(data)
        if self._is_earlier_revision(stored.plaintext_part(data)) or stored.plaintext_part(data) == secret_data(own):
            # The plaintext files are this store's, so only an encrypted file can be foreign.
            rest = {name: text for name, text in data.items() if name == encrypted_identity.FILE}
        return stored.plaintext_part(rest) if self._own_encrypted(data) else rest

    async def _commit(self, present: MutableDocument | None, identity: Rings) -> None:
        """Write the next revision of the identity to the Secret, and use it. Raises Retry or ApiUnavailable."""
        encrypted = None
        if identity.kms is not None:
            if self._kms is not None and (objections := self._kms.objections()):
                reasons = "; ".join(objection.reason for objection in objections)
                raise KmsError(f"the identity cannot be encrypted now: {reasons}")
            encrypted = await self._encrypt(identity.files(), Label.of(identity))
        status = await self._objects.put("secrets", present, secret_data(encrypted or identity))
        if status not in WRITTEN_STATUSES:
            raise Retry(f"the API server rejected the Secret {NAME}: {status}", hint="try again")
        if identity.revision > self._keys.rings.revision:
            self._keys.activate(identity)
        self._record_written(encrypted)
        await self._repair_objects()  # Updates the ConfigMap.

    async def _encrypt(self, files: dict[str, bytes], label: Label) -> EncryptedIdentity:
        if self._kms is None:
            raise KmsError(NO_PLUGIN)
        return await self._kms.encrypt(files, label)

    def _record_written(self, encrypted: EncryptedIdentity | None) -> None:
        """Record that this node has written the Secret, with this encrypted identity or (None) in plaintext."""
        self._seen = self._verified = encrypted
        if self._kms is not None:
            self._kms.mark_readable()


def _report_restore(plural: Plural, present: MutableDocument | None, status: int) -> str | None:
    """Log that an object was restored, or return the problem if the API server refused the write."""
    what = f"the {'Secret' if plural == 'secrets' else 'ConfigMap'} {NAME}"
    how = "gone" if present is None else "changed"
    if status in WRITTEN_STATUSES:
        log.warning("%s was %s, and has been restored", what, how)
        return None
    if status in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
        return None  # Another writer was faster. The next reconciliation checks its result.
    return f"{what} is {how}, and the API server refused to restore it: {status}"


@contextlib.contextmanager
def _as_retry() -> Iterator[None]:
    """Convert ApiUnavailable into a Retry for the client."""
    try:
        yield
    except ApiUnavailable as error:
        raise Retry(f"the Secret {NAME} cannot be changed now: {error}", hint="try again later") from None
