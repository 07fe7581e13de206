"""One warning about a write, and the reasons that several rules share. Pure."""

from collections.abc import Iterable
from typing import Final, Literal

import msgspec

# Users filter Events by these reasons, so they must not change.
FIELDS_CHANGED: Final = "FieldsChanged"
GRANT_REVOKED: Final = "GrantRevoked"
INVENTED_FIELD: Final = "InventedField"
LOGINS_AT_RISK: Final = "LoginsAtRisk"
NOT_DELIVERED: Final = "NotDelivered"
SETTINGS_CHANGED: Final = "SettingsChanged"
SUSPICIOUS_VALUE: Final = "SuspiciousValue"


class Note(msgspec.Struct, frozen=True):
    """A line that `safe` prints, or a part of a SafeSecret's Event. It never quotes a value."""

    reason: str
    """The reason of the Event."""
    text: str
    level: Literal["warning", "note"] = "warning"
    subject: str = ""
    """The secret's name, if a line starts with it."""
    names_secret: bool = True
    """Whether the line says which secret it is about. If not, `safe apply` adds a subject."""

    def __str__(self) -> str:
        parts = (self.level, self.subject, self.text)
        return ": ".join(part for part in parts if part)


def by_reason(notes: Iterable[Note]) -> dict[str, str]:
    """Return the message of each Event. A SafeSecret has one Event for each reason, so such notes are joined."""
    texts: dict[str, list[str]] = {}
    for note in notes:
        texts.setdefault(note.reason, []).append(note.text)
    return {reason: "; ".join(each) for reason, each in texts.items()}
