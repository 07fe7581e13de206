"""MySQL and MariaDB. The secret decides whether a rotation changes only the password, or the user too."""

import contextlib
from collections.abc import Iterator

from raftsafe.applier.mysql_connection import Connection
from raftsafe.applier.mysql_passwords import OneUser
from raftsafe.applier.mysql_users import GeneratedUsers
from raftsafe.applier.secret import Secret
from raftsafe.applier.settings import Settings


@contextlib.contextmanager
def session(host: str, secret: Secret, settings: Settings) -> Iterator[OneUser | GeneratedUsers]:
    with contextlib.closing(Connection(host, secret, settings)) as db:
        db.set_up()
        yield OneUser(db, secret) if secret.keeps_user else GeneratedUsers(db, secret, settings)
