"""`safe keys kms`: turn the encryption of the identity by a KMS on or off.

The *identity* is the Kubernetes Secret that holds the store's root key and CAs. A key is *exposed* if a plaintext copy
of that Secret contains it.
"""

from collections.abc import Iterator

import click

from raftsafe.cli import options, parsing
from raftsafe.install.installation import IDENTITY
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_cluster import Keys
from raftsafe.terminal import output
from raftsafe.version import DOCS


@parsing.command("kms", short_help="Turn encryption by a KMS on or off.")
@click.argument("state", type=click.Choice(["on", "off"]), metavar="on|off")
@options.custom_timeout_option("How long to wait for the nodes before giving up with exit code 3.", default=30.0)
def kms(state: str, timeout: float) -> None:
    """Store the identity encrypted by the nodes' KMS plugin, or in plaintext again.

    `on` needs a plugin in every node's pod (`safe install --kms`). It tests them all, and changes nothing if one fails.
    `off` needs one running node and no KMS. Run it before you remove the plugin.
    """
    with options.client(timeout) as client:
        store_keys = client.send(routes.SET_KMS, body=requests.KmsChange(enabled=state == "on"))
    for line in describe(store_keys):
        output.advise(line)
    output.note(f"next: take a new copy of the Secret {IDENTITY}")


def describe(keys: Keys) -> Iterator[str]:
    """Yield lines that describe the state of KMS encryption, and the steps to replace keys that old copies expose.

    Each exposed key must be rotated, and then the old key retired. A kind that has an older key needs only the second
    step. Sealing keys are only rotated, because existing manifests need the older ones.
    """
    kms_state = keys.kms
    if kms_state and kms_state.enabled:
        key = f" with KMS key {kms_state.key_id}" if kms_state.key_id else ""
        yield f"kms: on; the Secret {IDENTITY} is encrypted{key}"
    else:
        yield f"kms: off; the Secret {IDENTITY} is not encrypted"
    if not kms_state:
        return
    for problem in kms_state.waits_for or filter(None, [kms_state.trouble]):
        yield f"kms: {problem}"
    if kms_state.exposed:
        retirable = [kind for kind in kms_state.exposed if kind != "sealing"]
        rotated = {ring.kind for ring in keys.keys if ring.older and ring.kind in retirable}
        yield "Old copies of the Secret, and of etcd, still contain keys that are in use. Replace them:"
        yield from (f"  safe keys rotate {kind}" for kind in kms_state.exposed if kind not in rotated)
        if retirable:
            yield "When `safe keys status` shows that the old keys are not needed:"
            yield from (f"  safe keys retire {kind}" for kind in retirable)
        yield f"Read {DOCS}/kms.md#old-copies first. Repeat until `safe keys status` lists no step."
