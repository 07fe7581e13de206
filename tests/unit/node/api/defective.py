"""Proposes a canary as a node of 0.11.0 does for an unusable certificate. Every node must apply such an entry."""

import contextlib
from collections.abc import Iterator
from unittest import mock

from msgspec.structs import replace

from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.store import commands

WHY = "the certificate is unusable"


def _marked(command):
    if isinstance(command, commands.Batch):
        return replace(command, changes=tuple(map(_marked, command.changes)))
    begins_canary = isinstance(command, commands.Put) and command.canary and command.purpose != "continue"
    return replace(command, defect=WHY) if begins_canary else command


@contextlib.contextmanager
def proposed_as_defective() -> Iterator[None]:
    propose = AdminApi.propose
    with mock.patch.object(AdminApi, "propose", lambda api, command: propose(api, _marked(command))):
        yield
