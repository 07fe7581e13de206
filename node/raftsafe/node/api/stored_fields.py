"""Decrypts a version for the checks of a write, which must be able to replace even a damaged one."""

from raftsafe.node.api.interfaces import Services
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.commands import Put
from raftsafe.node.store.records import Record, Version


def fields_to_compare(services: Services, name: str, content: Record | Version | Put) -> dict[str, bytes]:
    """Return the fields of a version, or none if it cannot be decrypted. An intact version has at least one."""
    try:
        return services.decryptor.open_value(name, content.generation, content.write_id, content.sealed)
    except NotAuthentic:
        return {}
