"""The applier's connections to PostgreSQL."""

import contextlib
from collections.abc import Iterator
from typing import Any, Final

import psycopg
from psycopg.sql import SQL, Composable, Identifier

from raftsafe.applier import postgresql_errors
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings

_LIMITS: Final = {"connect_timeout": 3, "keepalives_idle": 5, "keepalives_interval": 1, "tcp_user_timeout": 10_000}
# The application owns the database, and can give it settings. Its functions must not run with the applier's privileges.
_SESSION: Final = """
SET search_path = pg_catalog, pg_temp; SET ROLE NONE; SET statement_timeout = '5s';
SET standard_conforming_strings = on; SET default_transaction_read_only = off;
SET timezone = 'UTC'; SET datestyle = 'ISO'
"""


def connect(host: str, login: Login, settings: Settings, who: str, database: str = "") -> psycopg.Connection[Any]:
    """libpq reads its other variables, such as PGDATABASE and PGSSLMODE, by itself."""
    options: dict[str, Any] = {"client_encoding": "UTF8", "fallback_application_name": "safe-applier", **_LIMITS}
    if database:
        options["dbname"] = database
    if settings.tls_mode:
        options["sslmode"] = settings.tls_mode
    if settings.tls_mode.startswith("verify"):
        options["sslrootcert"] = settings.tls_ca_file or "system"
    password = login.password.decode(errors="replace")
    try:
        return psycopg.connect(host=host, user=login.user, password=password, autocommit=True, **options)
    except psycopg.Error as error:
        raise postgresql_errors.of_login(error, who) from None


class Connection:
    """A session with the applier's own login."""

    def __init__(self, db: psycopg.Connection[Any], host: str, secret: Secret, settings: Settings) -> None:
        self.driver = db
        self._host = host
        self._secret = secret
        self._settings = settings
        self.applier = Identifier(secret.own.user).as_string()
        """Its role's name, for a hint."""

    def in_database(self, name: str) -> contextlib.AbstractContextManager[Connection]:
        return as_applier(self._host, self._secret, self._settings, name)

    @contextlib.contextmanager
    def attempt(self, action: str, needs: str = "") -> Iterator[None]:
        """Turn the driver's errors, which can quote a value, into ours."""
        try:
            yield
        except psycopg.Error as error:
            needs = needs or f"GRANT that role TO {self.applier} WITH ADMIN OPTION"
            raise postgresql_errors.of_statement(error, action, needs) from None

    def finds(self, query: str, *parameters: str) -> bool:
        return self.driver.execute(query.encode(), parameters).fetchone() is not None

    def run(self, template: str, *parts: Composable | str | int) -> None:
        """A text or a number among the parts becomes a literal."""
        self.driver.execute(SQL(template).format(*parts))


@contextlib.contextmanager
def as_applier(host: str, secret: Secret, settings: Settings, database: str = "") -> Iterator[Connection]:
    with connect(host, secret.own, settings, "the applier", database) as driver:
        db = Connection(driver, host, secret, settings)
        with db.attempt("set up its session"):
            driver.execute(_SESSION)
        yield db
