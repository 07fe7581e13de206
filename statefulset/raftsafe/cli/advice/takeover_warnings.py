"""Warns of the logins that are lost when a team gives rotation up."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftsafe.client.advice import takeover
from raftsafe.model.api.answers import Secret
from raftsafe.model.attributes import KEPT
from raftsafe.terminal import output

if TYPE_CHECKING:
    pass


def warn_of_lone_applier(before: Secret, grants: Sequence[str]) -> None:
    """Warn if a revocation has left only the applier with a grant."""
    if warning := takeover.describe_lone_applier(before, KEPT, grants):
        output.note(f"warning: {warning}")
