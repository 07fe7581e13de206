"""Database servers that an application already uses, with a login and a table of its own."""

import abc
import contextlib
import functools
import platform
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

import psycopg
import pymysql
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from ...fakes.reserved_port import reserved_port
from .applier_process import Login, listens
from .postgresql_shop import UNPRIVILEGED, connect
from .programs import CACHE, HOST, need, serving, shell, until

ORIGINAL_PASSWORD = "set by/hand@100%é"
REFUSED = "the login is refused"


class Database(abc.ABC):
    example: str
    """Its directory in docs/examples."""
    title: str
    """Its name in the guide."""
    port_variable = ""
    keeps_user = False
    """The guide rotates only the password."""
    programs: Path
    client: str
    """The command line of an administrator's client, once the server runs."""

    def __init__(self, folder: Path, user: str, options: Sequence[str] = ()) -> None:
        self.folder, self.user, self.options = folder, user, options
        self.port = reserved_port()
        self.run = functools.partial(shell, folder=folder)

    def admin(self, statements: str) -> str:
        return self.run(f'echo "$STATEMENTS" | {self.client}', STATEMENTS=statements).stdout.strip()

    @abc.abstractmethod
    def running(self) -> contextlib.AbstractContextManager[None]: ...

    @abc.abstractmethod
    def visit(self, user: str, password: str) -> bool:
        """Log in and write. Return False if the login is refused, and raise any other error."""

    @abc.abstractmethod
    def failed_logins(self) -> int:
        """Return the server's own count."""

    @property
    def variables(self) -> dict[str, object]:
        """What `safe-applier` needs to find the server."""
        return {
            "postgresql": {"PGHOST": HOST, "PGPORT": self.port, "PGDATABASE": "shop"},
            "mysql": {"MYSQL_HOST": HOST, "MYSQL_TCP_PORT": self.port},
            "redis": {"REDIS_HOSTS": f"{HOST}:{self.port}"},
        }[self.example]

    def _responds(self) -> bool:
        return self.run(self.client, check=False).returncode == 0


class PostgreSQL(Database):
    """Only the owner may connect, and it finds its table through a search_path. `postgres` is the only superuser."""

    example, title, port_variable = "postgresql", "PostgreSQL", "PGPORT"
    programs = CACHE / "databases/bin"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        need(server := str(self.programs / "postgres"))
        socket = f"@raftsafe-test-{self.port}"
        self.client = f"psql -qAt -v ON_ERROR_STOP=1 -h {socket} -p {self.port} -U postgres"
        initdb = shlex.join([*UNPRIVILEGED, str(self.programs / "initdb")])
        self.run(f"{initdb} --no-sync -E UTF8 -U postgres --auth-host scram-sha-256 data")
        options = ["-FD", "data", "-k", socket, "-h", HOST, "-p", str(self.port), *self.options]
        with serving(self.folder, [*UNPRIVILEGED, server, *options], self._responds):
            role, verb = f'"{self.user}"', "ALTER" if self.user == "postgres" else "CREATE"
            self.admin(f"{verb} ROLE {role} LOGIN PASSWORD '{ORIGINAL_PASSWORD}'; CREATE DATABASE shop OWNER {role}")
            self.client += " -d shop"
            self.admin(f"""
                REVOKE ALL ON DATABASE shop FROM PUBLIC; ALTER ROLE {role} SET search_path = sales, public;
                SET ROLE {role}; CREATE SCHEMA sales; CREATE TABLE sales.visits (id serial)""")
            yield
            self.run(" ".join([*UNPRIVILEGED, "pg_ctl stop --no-wait -m immediate -D data"]))
            until(lambda: not (self.folder / "data/postmaster.pid").exists(), lambda: "PostgreSQL does not stop")

    def execute(self, login: Login | None, *statements: str, name: str = "shop") -> object:
        """Return the last rows, or the error's code. Without a login, run them as the superuser."""
        host, (user, password) = (HOST, login) if login else (f"@raftsafe-test-{self.port}", ("postgres", ""))
        try:
            options = {"host": host, "port": self.port, "user": user, "password": password, "dbname": name}
            with psycopg.connect(autocommit=True, **options) as db:
                last = [db.execute(statement) for statement in statements][-1]
                return last.fetchall() if last.description else []
        except psycopg.Error as error:
            if login is None:
                raise
            return error.sqlstate or REFUSED

    def visit(self, user: str, password: str) -> bool:
        try:
            with connect(self.port, user, password) as db:
                db.execute("INSERT INTO visits DEFAULT VALUES")
        except psycopg.OperationalError as error:
            if not any(words in str(error) for words in ("authentication failed", "not permitted", "not exist")):
                raise
            return False
        return True

    def failed_logins(self) -> int:
        (log,) = self.folder.glob("*.log")
        return log.read_text().count("FATAL:")


class PostgreSQL160(PostgreSQL):
    programs = CACHE / "older/16.0/bin"


class PostgreSQL165(PostgreSQL):
    programs = CACHE / "older/16.5/bin"


class MySQL(Database):
    """The application writes through a view that runs as the original user."""

    example, title, port_variable = "mysql", "MySQL", "MYSQL_TCP_PORT"
    keeps_user, programs = True, CACHE / "mysql/bin"
    REFUSALS = (1045, 3118, 4151)
    """A wrong password, and a locked account in MySQL and in MariaDB."""

    def _initialize(self, options: list[str]) -> tuple[list[str], Path]:
        """Create the data directory, and return the server's command and the client."""
        server = [str(self.programs / "mysqld"), *options, "--mysqlx=off"]
        need(server[0])
        self.run(shlex.join([*server, "--initialize-insecure"]))
        return server, CACHE / "mysql/bin/mysql"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        server, client = self._initialize(["--no-defaults", f"--datadir={self.folder}/data", "--skip-name-resolve"])
        server += ["--user=root", f"--bind-address={HOST}", f"--port={self.port}", "--socket=socket", "--general-log"]
        server += ["--general-log-file=statements.log", *self.options]
        self.client = f"{client} --no-defaults --default-character-set=utf8mb4 -N -S data/socket -u root"
        with serving(self.folder, server, self._responds):
            self.admin("CREATE USER admin@localhost; GRANT ALL ON *.* TO admin@localhost WITH GRANT OPTION")
            self.client = self.client.replace("-u root", "-u admin")
            self.admin(f"""
                DROP USER IF EXISTS root@'{HOST}', root@'{platform.node()}';
                CREATE USER `{self.user}` IDENTIFIED BY '{ORIGINAL_PASSWORD}'; GRANT ALL ON shop.* TO `{self.user}`;
                CREATE DATABASE shop; CREATE TABLE shop.log (id int);
                CREATE DEFINER = `{self.user}`@`%` VIEW shop.visits AS SELECT id FROM shop.log""")
            yield

    def connect(self, login: Login | None, **options: object) -> pymysql.Connection:
        """Without a login, connect as the administrator. A test's many connections need no TLS."""
        if login is None:
            options |= {"unix_socket": str(self.folder / "data/socket"), "user": "admin"}
        else:
            options |= {"host": HOST, "port": self.port, "user": login[0], "password": login[1].encode()}
        return pymysql.connect(autocommit=True, **{"ssl_disabled": True, **options})

    def execute(self, login: Login | None, *statements: str, name: str = "shop", **options: object) -> object:
        """Return the last rows, or the error's code."""
        try:
            db = self.connect(login, database=name, **options)
        except pymysql.Error:
            if login is None:
                raise
            return REFUSED
        try:
            with db, db.cursor() as cursor:
                for statement in statements:
                    cursor.execute(statement)
                return list(cursor.fetchall())
        except pymysql.Error as error:
            if login is None:
                raise
            return error.args[0]

    def visit(self, user: str, password: str) -> bool:
        try:
            with pymysql.connect(host=HOST, port=self.port, user=user, password=password.encode()) as db:
                db.cursor().execute("INSERT INTO shop.visits VALUES (1)")
        except pymysql.OperationalError as error:
            if error.args[0] not in self.REFUSALS:
                raise
            return False
        return True

    def failed_logins(self) -> int:
        return int(self.admin("SHOW GLOBAL STATUS LIKE 'Aborted_connects'").split()[1])


class MySQL80(MySQL):
    programs = CACHE / "older/8.0.21/bin"


class MariaDB(MySQL):
    title, keeps_user = "MariaDB", False

    def _initialize(self, options: list[str]) -> tuple[list[str], Path]:
        need("mariadbd")
        base = CACHE / "mariadb/usr"
        options = [*options, f"--basedir={base}"]
        accounts = ["--auth-root-authentication-method=normal", "--skip-test-db"]
        self.run(shlex.join([f"{base}/bin/mariadb-install-db", *options, *accounts]))
        return ["mariadbd", *options], base / "bin/mariadb"


class Redis(Database):
    """`default` has its password from the command line, and any other user from an ACL file. It can be run again."""

    example, title, keeps_user = "redis", "Redis", True

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        need("redis-server")
        file = self.folder / "users"
        is_new = not file.exists()
        if is_new:
            file.write_text("user admin on >admin +@all\n")
        users = [str(file), "--requirepass", ORIGINAL_PASSWORD] if self.user == "default" else ["--aclfile", str(file)]
        command = ["redis-server", *users, "--bind", HOST, "--port", str(self.port), *self.options]
        self.client = f"redis-cli -h {HOST} -p {self.port} --user admin --pass admin"
        with serving(self.folder, command, lambda: listens(self.port)):
            if is_new and self.user != "default":
                self.admin(f"ACL SETUSER {self.user} on '>{ORIGINAL_PASSWORD}' ~* +@all\nACL SETUSER default off")
            yield

    def visit(self, user: str, password: str) -> bool:
        name = None if user == "default" else user
        try:
            with redis.Redis(HOST, self.port, username=name, password=password, retry=Retry(NoBackoff(), 0)) as server:
                server.incr("visits")
        except redis.AuthenticationError:
            return False
        return True

    def failed_logins(self) -> int:
        return int(self.admin("INFO stats").split("acl_access_denied_auth:")[1].split()[0])
