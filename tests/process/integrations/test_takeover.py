"""The example appliers take over a login that is in use, with the commands of docs/databases.md.

Store nodes, sidecars and databases are real. There is no Kubernetes: the Secret is a file, and the application reloads.
"""

from __future__ import annotations

import base64
import contextlib
import re
import shlex
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

import psycopg
import pytest
import yaml

from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, Redis
from .programs import HOST, ROOT, blocks, until
from .test_appliers import Shop, load_applier

GUIDE = (ROOT / "docs/databases.md").read_text("utf-8")


def step(number):
    """Return the code blocks of a step, for the namespace of the test's store."""
    (heading,) = re.findall(rf"^## ({number}\. .*)", GUIDE, re.MULTILINE)
    return [block.replace("shop/", "demo/") for block in blocks("databases.md", heading)]


def applier_login(database):
    """Return the guide's commands that give the applier the login in $password."""
    script = re.search(rf"^For \*\*{database.title}.*?^```sh\n(.*?)^```", GUIDE, re.MULTILINE | re.DOTALL)[1]
    script = script.replace("=app ", f"={shlex.quote(database.user)} ").replace("docs/", f"{ROOT}/docs/")
    return (
        f'admin() {{ setsid --wait {database.client} "$@"; }}\n{script}'  # like `kubectl exec -i`, it has no terminal
    )


def configured_applier(database, monkeypatch, **more):
    (row,) = re.findall(rf"^\| {database.title}.*", GUIDE, re.MULTILINE)
    ours = {"app": database.user, "database": HOST if database.port_variable else f"{HOST}:{database.port}"}
    env = {name: ours.get(value, value) for name, value in re.findall(r"`(\w+)=(.*?)`", row)}
    if database.port_variable:
        env[database.port_variable] = database.port
    return load_applier(database.example, database.folder, monkeypatch, **env | more)


@contextlib.contextmanager
def endpoint(handler):
    with HTTPServer((HOST, 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http POST http://{HOST}:{server.server_port}/ timeout=20"
        finally:
            server.shutdown()


class Application:
    """Logs in again and again, with the original login until it is notified."""

    def __init__(self, database, store):
        self.database, self.store = database, store
        self.login = database.user, ORIGINAL_PASSWORD
        self.accepted = Counter()
        self._visiting = threading.Lock()

    def reload(self):
        fields = self.store.held("db")
        with self._visiting:
            self.login = fields["user"].decode(), fields["password"].decode()

    def _keep_visiting(self, done):
        while not done.wait(0.05):
            with self._visiting:
                self.accepted[self.login] += self.database.visit(*self.login)

    @contextlib.contextmanager
    def running(self):
        """Yield its setting for `notify`."""
        reload, done = self.reload, threading.Event()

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

    def rotate(self, script):
        """Wait until the rotation that this script starts has ended, and return the retired login."""
        old = self.login
        self.database.run(script, **self.store.client_env())
        until(
            lambda: self.login != old and self.accepted[self.login] and self.store.rotation("db").step == "idle",
            lambda: self.store.run("get", "demo/db"),
        )
        self.store.run("rollout", "status", "demo/db", "--wait")
        return old


def kubernetes_secret(user):
    fields = {"user": user, "password": ORIGINAL_PASSWORD, "url": f"db://{user}:{ORIGINAL_PASSWORD}@database"}
    data = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
    metadata = {"name": "db", "namespace": "demo"}
    return yaml.safe_dump({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})


def follow_steps_1_to_5(database, store, applier, notify, verify):
    env = store.client_env()
    database.run(f'kubectl() {{ echo "$SECRET"; }}\n{step(1)[0]}', SECRET=kubernetes_secret(database.user), **env)
    _, annotation, remove_url = step(2)
    render = yaml.safe_load(annotation)["raftsafe.io/render"].replace("@database", f"@{HOST}:{database.port}")
    store.start_pod("web", SAFE_SECRETS="demo/db", SAFE_NOTIFY=notify, SAFE_RENDER=render)
    schedule = step(4)[0].replace("--overlap 1h", "--overlap 1s").splitlines()
    if isinstance(database, Redis):
        del schedule[1]
    database.run("\n".join([remove_url, step(3)[0], applier_login(database), *schedule]), **env)
    applier.SECRETS = store.start_pod("applier", SAFE_SECRETS="demo/db,demo/applier", SAFE_VERIFY=verify)


@pytest.mark.parametrize(
    ("kind", "user"), [(PostgreSQL, "My-App"), (MySQL, "app"), (MariaDB, "My-App"), (Redis, "default")]
)
def test_the_guide_retires_the_original_password_without_a_failed_login(kind, user, tmp_path, monkeypatch):
    database = kind(tmp_path, user)
    applier = configured_applier(database, monkeypatch)
    with database.running(), Shop() as store, endpoint(applier.Handler) as verify:
        application, at_start = Application(database, store), database.failed_logins()
        with application.running() as notify:
            follow_steps_1_to_5(database, store, applier, notify, verify)
            retired = [application.rotate(step(6)[0]) for _ in range(3)]
            logins, failed = application.accepted.total(), database.failed_logins() - at_start
            assert failed == 0
            assert retired[0] == (user, ORIGINAL_PASSWORD) and application.accepted[retired[0]]
            assert not any(database.visit(*login) for login in retired)
            until(lambda: database.failed_logins() == at_start + 3, lambda: "the server does not count refusals")
            leaked = application.rotate(blocks("databases.md", "After a leak")[0].replace("shop/", "demo/"))
        after_now = database.failed_logins() - at_start - 3
        print(f"\n{kind.__name__}: {failed} of {logins} logins failed in three rotations, and {after_now} after --now")
        assert not database.visit(*leaked)
        assert "every 30d" in store.run("get", "demo/db")
        assert not any(application.login[1].encode() in log.read_bytes() for log in tmp_path.rglob("*.log"))
        if kind is PostgreSQL:
            with psycopg.connect((store.workloads["web"].mount / "url").read_text()) as db:
                db.execute("ALTER TABLE visits ADD note text; CREATE TABLE orders ()")
            assert database.admin("SELECT tableowner FROM pg_tables WHERE schemaname = 'sales'").split() == [user, user]


def prepared_applier(database, monkeypatch, **more):
    """Return an applier for a secret whose keys have other names than in the guide."""
    database.run(applier_login(database), password="own")
    return configured_applier(database, monkeypatch, USER_FIELD="DB_USER", PASSWORD_FIELD="DB_PASS", **more)


def apply(applier, *logins):
    for suffix, (user, password) in zip((".previous", "", ".next"), logins, strict=True):
        (applier.SECRETS / f"db/DB_USER{suffix}").write_text(user)
        (applier.SECRETS / f"db/DB_PASS{suffix}").write_text(password, "utf-8")
    applier.apply()


@pytest.mark.parametrize(
    ("kind", "user"),
    [(PostgreSQL, "app"), (PostgreSQL, "postgres"), (MySQL, "root"), (MariaDB, "root"), (Redis, "app")],
)
def test_original_login_is_retired_by_an_applier_that_never_saw_it(kind, user, tmp_path, monkeypatch):
    """That happens if the first rotation is one with --now. A rollback then brings the login back."""
    database, original = kind(tmp_path, user), (user, ORIGINAL_PASSWORD)
    first, second = ((user if kind is Redis else f"shop_login_{each}", f"it's \\ %s {each}") for each in "ab")
    with database.running():
        applier = prepared_applier(database, monkeypatch)
        if kind is MySQL:
            database.admin("GRANT SYSTEM_USER ON *.* TO applier")
        assert database.visit(*original)
        for logins in ([first] * 3, [first, original, second], [second] * 3):
            apply(applier, *logins)
            assert {login for login in (original, first, second) if database.visit(*login)} == set(logins)
        assert database.admin("ECHO 1" if kind is Redis else "SELECT 1") == "1"


@pytest.mark.parametrize("kind", [PostgreSQL, MariaDB])
def test_mistyped_original_user_confirms_nothing(kind, tmp_path, monkeypatch):
    database = kind(tmp_path, "app")
    with database.running():
        applier = prepared_applier(database, monkeypatch, ORIGINAL_USER="ap")
        for user in ("app", "shop_login_a"):
            with pytest.raises(applier.RefusedError, match="ORIGINAL_USER"):
                apply(applier, *[(user, "new")] * 3)
        assert database.visit("app", ORIGINAL_PASSWORD)


@pytest.mark.parametrize("user", ["default", "app"])
def test_restart_of_redis_does_not_bring_the_original_password_back(user, tmp_path, monkeypatch):
    database = Redis(tmp_path, user)
    with database.running():
        applier = prepared_applier(database, monkeypatch)
        apply(applier, *[(user, "new")] * 3)
    with database.running():
        assert database.visit(user, "new") and not database.visit(user, ORIGINAL_PASSWORD)
        database.admin("ACL SETUSER applier -acl|save -config|rewrite")
        with pytest.raises(applier.RefusedError, match="NoWritableAclOrConfigFile"):
            applier.apply()
