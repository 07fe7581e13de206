"""Implements `safe-control identity`, the init container of a store node.

It carries out the steps from decide.py until the identity is installed or the start is refused. At the first start, all
pods run it concurrently. If the API server or the KMS stays unavailable, it exits, so that the kubelet restarts it and
the pod's status shows the failure.

The identity is kept in a Secret, which a key management service (KMS) may encrypt.
"""

import logging
import resource
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.control.identity import folder, kms
from raftsafe.control.identity.decide import ENCRYPTED_FILE, Create, Observation, RecordKeyId, Refuse, Use, decide
from raftsafe.control.identity.folder import FolderError
from raftsafe.control.identity.kms import KmsUnavailableError
from raftsafe.install.installation import IDENTITY
from raftsafe.kube.endpoint import ACCOUNT
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import Objects
from raftsafe.model.claim import claim_file
from raftsafe.version import DOCS

MAX_WAIT_SECONDS: Final = 60.0
"""How long to wait for an unavailable API server or KMS before the kubelet's back-off takes over."""
RETRY_SECONDS: Final = 1.0
"""The delay between attempts to reach the API server."""
KMS_RETRY_SECONDS: Final = 3.0
"""The delay between attempts to reach the KMS. It is longer because each attempt starts a process."""
MAX_STEPS: Final = 16
"""A start needs three steps, and a few more if pods race. Beyond this, the API server is inconsistent."""
DONE: Final = 0
REFUSED: Final = 70  # EX_SOFTWARE, which safe-node also uses when an operator must act
UNAVAILABLE: Final = 75  # EX_TEMPFAIL: a restart may succeed
LOST_KEY_URL: Final = f"{DOCS}/recovery.md#the-kms-key"
ROOT_KEY: Final = "root-key"
"""The ConfigMap's key for the root key's ID. Its other key, `ca.crt`, lets clients verify the servers."""
IDENTITY_DESCRIPTION: Final = (
    "Root key and CAs of this raftsafe store. Losing it loses every secret: keep a copy elsewhere."
)
CONFIG_MAP_DESCRIPTION: Final = (
    "Records which root key this raftsafe store was created with, so that a new key is never created over existing "
    "data. ca.crt is public."
)

log = logging.getLogger("safe-control")


class IdentityInstaller:
    """Obtains the identity for one start of one pod. `socket` is its KMS plugin's socket, or "" if it has none."""

    def __init__(self, objects: Objects, namespace: str, cluster: str, identity: Path, data: Path, socket: str) -> None:
        self._socket = socket
        # Reads and creates the Secret and the ConfigMap.
        self._objects = objects
        self._namespace = namespace
        # The store's name, for which a new identity is generated.
        self._cluster = cluster
        # The directory in which the identity is installed, and the node's data directory.
        self._identity = identity
        self._data = data

    def run(self) -> Refuse | None:
        """Install the identity and return None, or return why the pod must not start.

        Raises UnavailableError, KmsUnavailableError, ForbiddenError or FolderError.
        """
        for _ in range(MAX_STEPS):
            secret = self._objects.get("secret", IDENTITY)
            config_map = self._objects.get("config_map", IDENTITY)
            files, key_ids, defect = self._decrypt_and_inspect(secret) if secret is not None else (None, (), "")
            # The Secret is encrypted by a KMS, and this pod has no plugin to decrypt it.
            locked = files is not None and ENCRYPTED_FILE in files and not self._socket
            recorded_id = (config_map or {}).get(ROOT_KEY, b"").decode("ascii", "replace")
            # After a rotation the Secret also holds the earlier root key, which is an equally valid match.
            key_id = recorded_id if recorded_id in key_ids else next(iter(key_ids), "")
            observed = Observation(key_id, defect, recorded_id, folder.has_data(self._data), locked)
            match decide(observed, self._namespace):
                case Create():
                    new_files = folder.generate(self._cluster, self._identity.parent)
                    if self._socket:
                        new_files = kms.convert("encrypt", new_files, self._socket)
                    created = self._objects.create("secret", IDENTITY, new_files, IDENTITY_DESCRIPTION)
                    log.info("created the store's identity" if created else "another pod created the identity first")
                case RecordKeyId():
                    assert files is not None
                    record = {ROOT_KEY: key_id.encode(), "ca.crt": files["server-ca.crt"]}
                    self._objects.create("config_map", IDENTITY, record, CONFIG_MAP_DESCRIPTION)
                case Use():
                    assert files is not None
                    folder.install(files, self._identity)
                    log.info("identity in place, root key %s", key_id)
                    return None
                case Refuse() as refusal:
                    return refusal
        raise UnavailableError("the API server's responses are inconsistent")

    def _decrypt_and_inspect(self, files: Mapping[str, bytes]) -> tuple[Mapping[str, bytes], Sequence[str], str]:
        """Return the Secret's decrypted files, the IDs of its root keys, and why it is invalid ("" if it is valid).

        Raises KmsUnavailableError.
        """
        if ENCRYPTED_FILE in files:
            try:
                files = kms.convert("decrypt", files, self._socket)
            except FolderError as error:
                return files, (), str(error)
        return files, *folder.inspect(files, self._identity.parent)


def record_claim(objects: Objects, pod: str, identity: Path) -> None:
    """Tell the node its PVC, because Kubernetes restores a snapshot into a new one. Raises UnavailableError."""
    try:
        claim_file(identity).write_text(objects.claim_uid(f"data-{pod}"))
    except (ForbiddenError, OSError) as error:
        # The store must start with the role of an earlier release, too.
        log.warning("a restored snapshot of this volume may not be recognized: %s", error)


def run(environ: Mapping[str, str], pause: Callable[[float], None] = time.sleep) -> int:
    """Install the identity, retrying while the API server or the KMS is unavailable, and return the exit code.

    The settings are SAFE_NAMESPACE, SAFE_DATA_DIR, SAFE_IDENTITY_DIR, SAFE_NAME, SAFE_CLUSTER, SAFE_ACCOUNT_DIR and
    SAFE_KMS_SOCKET.
    """
    missing = [key for key in ("SAFE_NAMESPACE", "SAFE_DATA_DIR", "SAFE_IDENTITY_DIR") if not environ.get(key)]
    if missing:
        log.error("%s is not set; see %s/reference/settings.md", ", ".join(missing), DOCS)
        return REFUSED
    namespace = environ["SAFE_NAMESPACE"]
    identity = Path(environ["SAFE_IDENTITY_DIR"])
    data = Path(environ["SAFE_DATA_DIR"])
    socket = environ.get("SAFE_KMS_SOCKET", "")
    seconds_left = MAX_WAIT_SECONDS
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # the root key passes through this process
    while True:
        try:
            folder.require_memory(identity.parent)
            objects = Objects(namespace, Path(environ.get("SAFE_ACCOUNT_DIR", ACCOUNT)), environ)
            cluster = environ.get("SAFE_CLUSTER", "raftsafe")
            refusal = IdentityInstaller(objects, namespace, cluster, identity, data, socket).run()
            if refusal is None and (pod := environ.get("SAFE_NAME")):
                record_claim(objects, pod, identity)
        except (UnavailableError, KmsUnavailableError) as error:
            kms_failed = isinstance(error, KmsUnavailableError)
            seconds = KMS_RETRY_SECONDS if kms_failed else RETRY_SECONDS
            seconds_left -= seconds
            log.warning("waiting for the KMS: %s" if kms_failed else "%s", error)
            if seconds_left <= 0:
                if kms_failed:
                    log.error("hint: this pod starts when the KMS works. If its key is lost, see %s", LOST_KEY_URL)
                return UNAVAILABLE
            pause(seconds)
        except ForbiddenError as error:
            log.error("%s", error)
            log.error("hint: the role of the service account safe-node lets it read and create %s", IDENTITY)
            return REFUSED
        except FolderError as error:
            log.error("%s", error)
            return REFUSED
        else:
            if refusal is None:
                return DONE
            log.error("%s", refusal.message)
            log.error("hint: %s", refusal.hint)
            return REFUSED
