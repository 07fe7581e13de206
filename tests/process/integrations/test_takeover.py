"""Types docs/databases.md with other names and keys, while a client keeps logging in to the database.

Store nodes, sidecars, the applier and the databases are real. There is no Kubernetes: a shell function stands for
`kubectl`, and the application reloads instead of being restarted.
"""

import base64
import contextlib
import re
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

import psycopg
import pytest
import yaml

from ...unit.docs.database_guide import GUIDE, code, step_3_of
from . import applier_process
from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, Redis
from .postgresql_shop import Shop
from .programs import HOST, until

SECRET = "orders"
KUBECTL = """
kubectl() {
  case "$3" in
    get) echo "$KUBERNETES_SECRET" ;;
    exec) shift 7; [ "${1:-}" != -U ] || shift 4; setsid --wait $CLIENT "$@" ;;  # it has no terminal either
    edit | apply | delete) ;;
    *) return 1 ;;
  esac
}
"""
DISABLE_APPLIER = {
    "postgresql": "ALTER ROLE applier NOLOGIN",
    "mysql": "ALTER USER applier ACCOUNT LOCK",
    "redis": "ACL SETUSER applier off",
}


@contextlib.contextmanager
def endpoint(handler):
    with HTTPServer((HOST, 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http POST http://{HOST}:{server.server_port}/ timeout=20"
        finally:
            server.shutdown()


class Team:
    """Types the guide's commands with its own names. Its application logs in again and again."""

    def __init__(self, database, store, keys):
        self.database, self.store, self.keys = database, store, keys
        self.login = database.user, ORIGINAL_PASSWORD
        self.accepted, self.refused = Counter(), 0
        self._visiting = threading.Lock()
        self._client = database.client
        if isinstance(database, PostgreSQL):  # as on a managed server, the administrator is no superuser
            database.admin(f'CREATE ROLE dba LOGIN CREATEROLE; GRANT "{database.user}" TO dba WITH ADMIN OPTION')
            self._client = self._client.replace("-U postgres", "-U dba")

    def adapted(self, text):
        user_key, password_key = self.keys
        for theirs, ours in {
            "shop/db": f"demo/{SECRET}",
            "shop/": "demo/",
            '"app"': f'"{self.database.user}"',
            "'user=app_": f"'{user_key}={self.database.user}_",
            "'password=": f"'{password_key}=",
            "'db', 'user'": f"'{SECRET}', '{user_key}'",
            "'db', 'password'": f"'{SECRET}', '{password_key}'",
            '["db"]': f'["{SECRET}"]',
            "@database": f"@{HOST}:{self.database.port}",
            "--overlap 1h": "--overlap 1s --remove url",
        }.items():
            text = text.replace(theirs, ours)
        return text

    def type(self, script):
        """Return the warnings."""
        fields = dict(zip(self.keys, (self.database.user, ORIGINAL_PASSWORD), strict=True))
        fields["url"] = f"db://{self.database.user}:{ORIGINAL_PASSWORD}@database"
        data = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET, "namespace": "demo"}, "data": data}
        env = {"KUBERNETES_SECRET": yaml.safe_dump(secret), "CLIENT": self._client, **self.store.client_env()}
        said = self.database.run(KUBECTL + self.adapted(script), **env).stderr
        return [line for line in said.splitlines() if line.startswith("warning")]

    def _reload(self):
        fields = self.store.held(SECRET)
        with self._visiting:
            self.login = tuple(fields[key].decode() for key in self.keys)

    def _keep_visiting(self, done):
        while not done.wait(0.05):
            with self._visiting:
                is_accepted = self.database.visit(*self.login)
                self.accepted[self.login] += is_accepted
                self.refused += not is_accepted

    @contextlib.contextmanager
    def application(self):
        """Yield its setting for `notify`."""
        reload, done = self._reload, threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                reload()
                self.send_response(204)
                self.end_headers()

        with ThreadPoolExecutor() as pool, endpoint(Handler) as notify:
            visits = pool.submit(self._keep_visiting, done)
            try:
                yield notify
            finally:
                done.set()
                visits.result()

    def follow_steps_1_to_4(self, notify):
        (edit,), (_, render) = code("## 2.", "sh"), code("## 2.", "yaml")
        warnings = self.type(code("## 1.")[0] + edit)
        render = self.adapted(yaml.safe_load(render)["raftsafe.io/render"])
        self.store.start_pod("web", SAFE_SECRETS=f"demo/{SECRET}", SAFE_NOTIFY=notify, SAFE_RENDER=render)
        (login,), (schedule,) = code("## 3."), code("## 4.")
        if not isinstance(self.database, PostgreSQL):
            login = login.splitlines(keepends=True)[0] + step_3_of(self.database.title)
        if self.database.keeps_user:
            schedule = schedule.replace(schedule.splitlines(keepends=True)[1], "")
        return warnings + self.type(login + schedule)

    @contextlib.contextmanager
    def applier(self):
        """Follow step 5: run what the manifest declares."""
        _, deployment = yaml.safe_load_all(code("## 5.", "yaml")[0])
        template = deployment["spec"]["template"]
        variables = template["spec"]["containers"][0]["env"]
        if not isinstance(self.database, PostgreSQL):
            variant = re.split(f"### .*{self.database.title}", GUIDE)[1]
            variables = [yaml.safe_load(re.search(r"variables with\s`(.*?)`", variant)[1])]
        address = HOST if self.database.port_variable else f"{HOST}:{self.database.port}"
        env = {each["name"]: each["value"].replace("database", address) for each in variables}
        env["TLS_MODE"] = "insecure"  # this server has no certificate
        if self.database.port_variable:
            env[self.database.port_variable] = self.database.port
        self.type(code("## 5.")[0])
        files = self.database.folder / "applier's files"
        with applier_process.running(files, SECRET=SECRET, **env) as applier:
            verify = template["metadata"]["annotations"]["raftsafe.io/verify"].replace("8080", str(applier.port))
            secrets = f"demo/{SECRET},demo/applier"
            files.symlink_to(self.store.start_pod("applier", SAFE_SECRETS=secrets, SAFE_VERIFY=verify))
            try:
                yield
            finally:
                print(applier.log)

    def rotate(self, script):
        """Wait until the rotation that this script starts has ended, and return the retired login."""
        old = self.login
        assert not self.type(script)
        until(
            lambda: self.login != old and self.accepted[self.login] and self._is_idle(),
            lambda: self.store.run("get", f"demo/{SECRET}"),
        )
        return old

    def _is_idle(self):
        shown = self.store.run("get", f"demo/{SECRET}")
        return bool(re.search(r"^step: +idle$", shown, re.MULTILINE)) and "applier demo/" not in shown


@pytest.mark.parametrize(
    ("kind", "user", "keys"),
    [
        (PostgreSQL, "My-App", ("username", "DB_PASS")),
        (MySQL, "billing", ("MYSQL_USER", "MYSQL_PWD")),
        pytest.param(MariaDB, "My-App", ("db-login", "db-password"), marks=pytest.mark.nightly),
        (Redis, "default", ("username", "redis-password")),
    ],
)
def test_the_guide_retires_the_original_password_without_a_failed_login(kind, user, keys, tmp_path):
    database = kind(tmp_path, user)
    with database.running(), Shop() as store:
        team = Team(database, store, keys)
        with team.application() as notify:
            assert team.follow_steps_1_to_4(notify) == []
            with team.applier():
                retired = [team.rotate(code("## 6.")[0]) for _ in range(2)]
                assert retired[0] == (user, ORIGINAL_PASSWORD) and team.accepted[retired[0]]
                assert team.refused == 0 and not any(database.visit(*login) for login in retired)
                assert "every 30d" in store.run("get", f"demo/{SECRET}")
                logins = team.accepted.total()

                assert not database.visit(*team.rotate(code("## After a leak")[0]))
                after_leak = team.refused

                stop_schedule, remove_applier = code("## Give rotation up")
                assert not database.visit(*team.rotate(f"safe rotate shop/db\n{stop_schedule}"))
            team.type(remove_applier)
            database.admin(DISABLE_APPLIER[database.example])
            visits = team.accepted[team.login]
            until(lambda: team.accepted[team.login] > visits + 3 or team.refused > after_leak, lambda: "no visits")
            assert team.refused == after_leak and "every 30d" not in store.run("get", f"demo/{SECRET}")
        print(f"\n{kind.__name__}: none of {logins} logins failed in two rotations, and {after_leak} after --now")
        assert not any(team.login[1].encode() in log.read_bytes() for log in tmp_path.rglob("*.log"))
        if kind is PostgreSQL:
            with psycopg.connect((store.workloads["web"].mount / "url").read_text()) as db:
                db.execute("ALTER TABLE visits ADD note text; CREATE TABLE orders ()")
            assert database.admin("SELECT tableowner FROM pg_tables WHERE schemaname = 'sales'").split() == [user, user]


@pytest.mark.parametrize("kind", [PostgreSQL, MariaDB, pytest.param(MySQL, marks=pytest.mark.nightly), Redis])
def test_step_3_stops_if_safe_fails_and_puts_no_password_in_a_log(kind, tmp_path):
    """Only MySQL gets the password itself, because a shell cannot compute its hash. It logs only the hash."""
    options = {PostgreSQL: ["-c", "log_statement=all"], MariaDB: ["--log-bin=changes"]}.get(kind, [])
    database, password = kind(tmp_path, "app", options), "OfTheApplier0123456789"
    with database.running():
        users = {"postgresql": "TABLE pg_authid", "mysql": "SELECT * FROM mysql.user", "redis": "ACL LIST"}
        before = database.admin(users[database.example])

        def type_step(safe):
            script = f"set +eu +o pipefail\n{KUBECTL}safe() {{ {safe}; }}\n{step_3_of(database.title)}"
            return database.run(script, check=False, CLIENT=database.client).returncode

        assert type_step("return 3") != 0 and database.admin(users[database.example]) == before
        assert type_step(f"printf {password}") == 0
        with applier_process.without_sidecar(password, **database.variables, REDIS_USER="app") as applier:
            fixed = {"keys": ("", "password"), "user": "app"} if database.keeps_user else {}
            applier.write(("app", ORIGINAL_PASSWORD), **fixed)
            applier.passes()
        logs = [*tmp_path.rglob("*.log"), *tmp_path.glob("data/changes.0*"), *tmp_path.glob("data/binlog.0*")]
        assert not any(password.encode() in log.read_bytes() for log in logs)


def test_the_appliers_newest_password_survives_a_restart_of_redis(tmp_path):
    """The applier saves the users only when it changes one, so step 3 must save its own change."""
    database = Redis(tmp_path, "app")

    def type_step(password):
        script = f"{KUBECTL}safe() {{ printf {password}; }}\n{step_3_of(database.title)}"
        return database.run(script, CLIENT=database.client).stdout.split()

    def accepts(password):
        return database.admin(f"AUTH applier {password}").split() == ["OK"]

    with database.running():
        type_step("leaked")
        database.admin("ACL SAVE")  # as a rotation does
        answers = type_step("replaced")
    with database.running():
        assert accepts("replaced") and not accepts("leaked")
    assert answers == ["OK", "OK"]
