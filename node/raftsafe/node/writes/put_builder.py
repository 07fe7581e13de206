"""Turns plaintext values into a Put command, for API requests and for rotations alike."""

from collections.abc import Mapping

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.encryptor import WRITE_ID_BYTES, Encryptor
from raftsafe.node.store.commands import Origin, Put
from raftsafe.node.store.rotation import Rotation


class PutBuilder:
    """Builds Put commands, each encrypted under a new write ID."""

    def __init__(self, encryptor: Encryptor, clock: Clock) -> None:
        self._encryptor = encryptor
        self._clock = clock

    def sealed_put(
        self,
        origin: Origin,
        name: str,
        fields: Mapping[str, bytes],
        *,
        grants: tuple[str, ...] | None,
        if_version: int | None,
        attributes: Attributes,
        canary: bool,
        rotation: Rotation | None = None,
    ) -> Put:
        """Encrypt `fields`, and return the Put command that stores them.

        `origin` is the request's ID, time and caller. `grants` replaces the secret's grants, and None keeps them. With
        `if_version`, the put applies only to that version. With `canary`, a few pods try the value first. `rotation` is
        the rotation state of a secret with generated fields.

        Options that a request can set have no default, so that no caller can forget a new one. Raises Retry while this
        node has no data key.
        """
        # The store keeps a secret's applier (the workload that confirms its new values) unless the put asks to remove
        # it, which it does with `applier=None`. The constant NONE also has that value, but only stands for a put that
        # names no attribute at all.
        names_attributes = attributes is not NONE
        removes_applier = names_attributes and attributes.applier is None
        write_id = self._clock.token(WRITE_ID_BYTES)
        generation, sealed = self._encryptor.seal_value(name, write_id, fields)
        return Put(
            rid=origin["rid"],  # `**origin` would pass all arguments through a dictionary
            t=origin["t"],
            actor=origin["actor"],
            name=name,
            fields=tuple((field, len(value)) for field, value in fields.items()),
            generation=generation,
            write_id=write_id,
            sealed=sealed,
            grants=grants,
            if_version=if_version,
            attributes=attributes,
            canary=canary,
            rotation=rotation,
            removes_applier=removes_applier,
        )
