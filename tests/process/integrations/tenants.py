"""Applications that share a server, each with a login and an applier's login of its own.

Each is set up by `master`, an administrator with no more rights than a managed service gives: on PostgreSQL CREATEROLE
and CREATEDB, and on MySQL and MariaDB the list that Azure documents, without SUPER, FILE or SYSTEM_USER.
"""

import abc
import contextlib
import itertools
import re
from collections.abc import Iterator

from raftsafe.applier.postgresql_roles import Record

from .applier_process import Applier, Login, without_sidecar
from .databases import ORIGINAL_PASSWORD, Database, MariaDB, PostgreSQL

OWN_PASSWORD = "own-5f1c"
MANAGED_MYSQL = """SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES,
CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW,
CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER"""
_numbers = itertools.count()


class Tenant(abc.ABC):
    ADMINISTRATOR = ""
    """Creates `master`."""
    CLIENT_USER = "", ""

    def __init__(self, database: Database, name: str = "", *, keeps_user: bool | None = None) -> None:
        number = next(_numbers)
        self.database, self.user, self.own_user = database, name or f"My-App{number}", f"applier{number}"
        self.keeps_user = database.keeps_user if keeps_user is None else keeps_user
        self.original = self.user, ORIGINAL_PASSWORD
        self.first, self.second, self.third = map(self.login, "abc")

    def login(self, letter: str) -> Login:
        return self.user if self.keeps_user else f"{self.user}_login_{letter}", f"it's \\ %s é {letter}"

    def master(self, statements: str) -> str:
        client = self.database.client.replace(*self.CLIENT_USER)
        return self.database.run(f'echo "$STATEMENTS" | {client}', STATEMENTS=statements).stdout.strip()

    @abc.abstractmethod
    def create(self) -> Tenant: ...

    @abc.abstractmethod
    def writes(self) -> object:
        """Return the server's own record of what was written to its users."""

    @abc.abstractmethod
    def restore(self, lost: Login, regained: Login) -> None:
        """Return the users to an earlier state, as a restored snapshot does."""

    @abc.abstractmethod
    def drop(self) -> None:
        """Remove the application's users, the marker and the applier's user."""

    def reset(self) -> None:
        """Return to the state before the takeover."""
        self.drop()
        self.create()

    def accepted(self) -> set[Login]:
        return {each for each in (self.original, self.first, self.second, self.third) if self.database.visit(*each)}

    def write(self, applier: Applier, *logins: Login, **fixed: str) -> None:
        if self.keeps_user:
            applier.write(*logins, keys=("", "DB_PASS"), **{"DB_USERNAME": self.user, **fixed})
        else:
            applier.write(*logins, keys=("DB_USERNAME", "DB_PASS"), **fixed)

    def apply(self, applier: Applier, *logins: Login) -> None:
        self.write(applier, *logins)
        applier.passes()

    def rotate(self, applier: Applier, old: Login, new: Login) -> None:
        for logins in ([old], [old, old, new], [old, new, new], [new]):
            self.apply(applier, *logins)

    @contextlib.contextmanager
    def applier(self, own_password: str = OWN_PASSWORD, **env: object) -> Iterator[Applier]:
        """Run an applier, and check at the end that it has logged no value and no hash."""
        with without_sidecar(
            own_password, **{"APPLIER_USER": self.own_user, **self.database.variables, **env}
        ) as applier:
            yield applier
            for value in (self.user, ORIGINAL_PASSWORD, own_password, "it's \\", "SCRAM-", "$A$", "internal:"):
                assert value not in applier.log
            assert not re.search(r"[0-9A-Fa-f]{40}", applier.log)


class PostgreSQLTenant(Tenant):
    ADMINISTRATOR = """CREATE ROLE master LOGIN CREATEROLE CREATEDB; GRANT ALL ON DATABASE shop TO master WITH GRANT OPTION;
        GRANT USAGE ON SCHEMA sales TO PUBLIC; GRANT ALL ON sales.visits, sales.visits_id_seq TO PUBLIC"""
    CLIENT_USER = "-U postgres", "-U master"

    def create(self) -> Tenant:
        role = '"' + self.user.replace('"', '""') + '"'
        self.master(f"""
            CREATE ROLE {role} LOGIN PASSWORD '{ORIGINAL_PASSWORD}'; GRANT CONNECT ON DATABASE shop TO {role};
            ALTER ROLE {role} SET search_path = sales, public;
            CREATE ROLE {self.own_user} LOGIN CREATEROLE PASSWORD '{OWN_PASSWORD}';
            GRANT {role} TO {self.own_user} WITH ADMIN OPTION""")
        return self

    def drop(self) -> None:
        query = f"SELECT quote_ident(rolname) FROM pg_roles WHERE starts_with(rolname, '{self.user}_login_')"
        names = ", ".join([*self.database.admin(query).split(), f'"{self.user}"', self.own_user])
        self.database.admin(f"""SET ROLE master; REVOKE ALL ON DATABASE shop FROM "{self.user}"; RESET ROLE;
            DROP ROLE {names}""")

    def writes(self) -> object:
        """The server runs with log_statement=mod, which also logs a statement that then fails."""
        (log,) = self.database.folder.glob("*.log")
        return re.findall(r"(?:statement|execute [^:]*): .*", log.read_text())

    def restore(self, lost: Login, regained: Login) -> None:
        self.database.admin(f"""DROP ROLE "{lost[0]}";
            ALTER ROLE "{regained[0]}" LOGIN PASSWORD '{regained[1]}' VALID UNTIL 'infinity'""")
        if regained == self.original:
            self.database.admin(
                f"""COMMENT ON ROLE "{self.user}_login_" IS '{Record(follows_lock=True).as_comment()}'"""
            )


class MySQLTenant(Tenant):
    ADMINISTRATOR = f"CREATE USER master@localhost; GRANT {MANAGED_MYSQL} ON *.* TO master@localhost WITH GRANT OPTION"
    CLIENT_USER = "-u admin", "-u master"

    def create(self) -> Tenant:
        user = "`" + self.user.replace("`", "``") + "`"
        self.master(f"""
            CREATE USER {user} IDENTIFIED BY '{ORIGINAL_PASSWORD}'; GRANT ALL ON shop.* TO {user};
            CREATE USER {self.own_user} IDENTIFIED BY '{OWN_PASSWORD}'; GRANT CREATE USER ON *.* TO {self.own_user};
            GRANT SELECT ON mysql.{"user" if self.keeps_user else "*"} TO {self.own_user}""")
        if not self.keeps_user:
            self.master(f"GRANT ALL ON shop.* TO {self.own_user} WITH GRANT OPTION")
        return self

    def drop(self) -> None:
        names = self.user, f"{self.user}_login_", self.first[0], self.own_user
        self.database.admin(f"DROP USER IF EXISTS {', '.join(f'`{name}`' for name in set(names))}")

    def writes(self) -> object:
        log = (self.database.folder / "data/statements.log").read_text("utf-8", "replace")
        return re.findall(r"Query\s+(?!SELECT|SHOW|SET (?:NAMES|SESSION|AUTOCOMMIT)|INSERT INTO shop)(\S.*)", log, re.I)

    def restore(self, lost: Login, regained: Login) -> None:
        loss = f"ALTER USER `{self.user}` DISCARD OLD PASSWORD" if self.keeps_user else f"DROP USER `{lost[0]}`"
        self.database.admin(f"{loss}; ALTER USER `{regained[0]}` IDENTIFIED BY '{regained[1]}' ACCOUNT UNLOCK")


class RedisTenant(Tenant):
    ADMINISTRATOR = "PING"

    def create(self) -> Tenant:
        user = self.user.replace("\\", "\\\\").replace('"', '\\"')
        self.database.admin(f"""ACL SETUSER "{user}" on '>{ORIGINAL_PASSWORD}' ~* +@all
            ACL SETUSER {self.own_user} on >{OWN_PASSWORD} +acl|getuser +acl|setuser +acl|save +config|rewrite
            ACL SETUSER {self.own_user} +config|get +client|list +role""")
        return self

    def drop(self) -> None:
        self.database.admin(f"ACL DELUSER {self.user} {self.user}_login_ {self.own_user}")

    def writes(self) -> object:
        calls = r"cmdstat_(acl\|setuser|acl\|save|config\|rewrite):calls=(\d+)"
        return sorted(re.findall(calls, self.database.admin("INFO commandstats")))

    def restore(self, lost: Login, regained: Login) -> None:
        self.database.admin(f"ACL SETUSER {self.user} resetpass '>{regained[1]}'")


TENANTS = {"postgresql": PostgreSQLTenant, "mysql": MySQLTenant, "redis": RedisTenant}


@contextlib.contextmanager
def shared_server(kind: type[Database], folder, *options: str) -> Iterator[Database]:
    database = kind(folder, "app", [*options, *(["-c", "log_statement=mod"] if issubclass(kind, PostgreSQL) else [])])
    with database.running():
        database.admin(TENANTS[kind.example].ADMINISTRATOR)
        if kind is MariaDB:  # there, ALL on a database includes this
            database.admin("GRANT DELETE HISTORY ON *.* TO master@localhost")
        yield database


def new_tenant(database: Database, name: str = "", *, keeps_user: bool | None = None) -> Tenant:
    return TENANTS[database.example](database, name, keeps_user=keeps_user).create()
