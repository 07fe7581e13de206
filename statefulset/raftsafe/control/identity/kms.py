"""Encrypts and decrypts the identity Secret's data through `safe-node`, which calls the KMS plugin."""

import base64
import json
from collections.abc import Mapping
from typing import Literal

from raftsafe.control.identity import folder
from raftsafe.control.identity.folder import FolderError


class KmsUnavailableError(Exception):
    """The plugin failed, and may work later. The message gives the cause."""


def convert(action: Literal["encrypt", "decrypt"], files: Mapping[str, bytes], socket: str) -> dict[str, bytes]:
    """Return the Secret's data, encrypted or decrypted with the KMS plugin at `socket`.

    Without a socket, data that only the KMS can decrypt is returned unchanged. Raises KmsUnavailableError, or
    FolderError if the data is not an identity.
    """
    request = json.dumps({name: base64.b64encode(data).decode() for name, data in files.items()})
    try:
        response = folder.run_node(f"{action}-identity", *([socket] if socket else []), stdin=request)
    except FolderError as error:
        if error.retry:
            raise KmsUnavailableError(str(error)) from None
        raise
    return {name: base64.b64decode(text) for name, text in json.loads(response).items()}
