"""The kinds of server, and the properties by which they differ before the applier has connected."""

from dataclasses import dataclass
from enum import Enum, auto


class UserName(Enum):
    """Whether a rotation changes the user name."""

    CHANGES = auto()
    CHANGES_IF_GENERATED = auto()
    STAYS = auto()


@dataclass(frozen=True, kw_only=True)
class Properties:
    host_variable: str
    user_name: UserName
    replicates_users: bool
    """Otherwise the variable lists every server."""
    has_text_passwords: bool


class Kind(Enum):
    """service.py must have a session for each."""

    POSTGRESQL = Properties(
        host_variable="PGHOST", user_name=UserName.CHANGES, replicates_users=True, has_text_passwords=True
    )
    MYSQL = Properties(
        host_variable="MYSQL_HOST",
        user_name=UserName.CHANGES_IF_GENERATED,
        replicates_users=True,
        has_text_passwords=True,
    )
    REDIS = Properties(
        host_variable="REDIS_HOSTS", user_name=UserName.STAYS, replicates_users=False, has_text_passwords=False
    )


BY_HOST_VARIABLE = {kind.value.host_variable: kind for kind in Kind}
