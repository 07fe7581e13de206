"""`safe-applier` on Redis, and the short applier that is the example of the contract."""

import re

import pytest
import yaml

from ...fakes.reserved_port import reserved_port
from ...unit.docs.database_guide import GUIDE, code
from .applier_process import listens, without_sidecar
from .databases import ORIGINAL_PASSWORD, Redis
from .programs import HOST, ROOT, need, serving, shell, until

OLD_RULES = "ACL SETUSER applier on >own +acl|setuser +acl|save +config|rewrite"
"""What the guide of 0.6.0 gave the applier."""
EMPTY_MODULE = """
int RedisModule_OnLoad(void **context) {
    int (*find)(const char *, void *) = context[0];
    void (*announce)(void *, const char *, int, int);
    int (*is_loaded)(const char *);
    find("RedisModule_IsModuleNameBusy", &is_loaded);
    if (is_loaded("empty")) return 1;
    find("RedisModule_SetModuleAttribs", &announce);
    announce(context, "empty", 1, 1);
    return 0;
}
"""


def apply(applier, *passwords):
    applier.write(*[("", each) for each in passwords], keys=("", "password"))
    return applier.call()


@pytest.mark.parametrize("user", ["default", "app"])
def test_restart_does_not_bring_the_original_password_back(user, tmp_path):
    database = Redis(tmp_path, user)
    with without_sidecar("own", **database.variables, REDIS_USER="" if user == "default" else user) as applier:
        with database.running():
            database.admin(OLD_RULES)
            assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, "new")) == (204, 204), applier.log
            assert ("warning" in applier.log) == (user == "default")  # the other has an ACL file
        with database.running():
            assert database.visit(user, "new") and not database.visit(user, ORIGINAL_PASSWORD)
            database.admin("ACL SETUSER applier -acl|save -config|rewrite")
            assert apply(applier, "newer") == 503 and "cannot save its users" in applier.said
            assert database.visit(user, "new") and not database.visit(user, "newer")


@pytest.mark.parametrize(
    ("options", "rules", "words"),
    [
        (["--rename-command", "CONFIG", ""], "", "the server cannot save its users"),
        ([], "-acl|setuser -acl|save -config", "that excludes ElastiCache"),
    ],
)
def test_server_with_the_limits_of_elasticache_is_refused(options, rules, words, tmp_path):
    database = Redis(tmp_path, "default", options)
    with database.running(), without_sidecar("own", **database.variables) as applier:
        database.admin(f"ACL SETUSER applier on >own +@all {rules}")
        before = database.admin("ACL LIST")
        assert apply(applier, ORIGINAL_PASSWORD) == 503 and words in applier.said
        assert database.admin("ACL LIST") == before


def test_server_that_is_down_keeps_no_password_valid_on_the_others(tmp_path):
    database, down = Redis(tmp_path, "app"), f"{HOST}:{reserved_port()}"
    hosts = f"{down}, {HOST}:{database.port}"
    with database.running(), without_sidecar("own", REDIS_HOSTS=hosts, REDIS_USER="app") as applier:
        database.admin(OLD_RULES)
        assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, "new")) == (503, 503)
        assert f"nothing listens on the server's port ({down})" in applier.said
        assert database.visit("app", "new") and not database.visit("app", ORIGINAL_PASSWORD)


def test_new_user_gets_its_first_password_and_one_that_needs_none_is_not_locked_out(tmp_path):
    database = Redis(tmp_path, "app")
    with database.running(), without_sidecar("own", **database.variables, REDIS_USER="app") as applier:
        database.admin(f"{OLD_RULES}\nACL SETUSER app nopass")
        assert apply(applier, "new") == 503 and database.visit("app", "any")
        database.admin("ACL SETUSER app resetpass")
        assert apply(applier, "new") == 204 and database.visit("app", "new")
        database.admin("ACL SETUSER app nopass")
        applier.passes()
        assert database.visit("app", "new") and not database.visit("app", "any")


def test_example_follows_the_contract(tmp_path):
    database, program = Redis(tmp_path, "app"), (str(ROOT / "docs/examples/applier.py"),)
    variables = {"REDIS_URL": f"redis://{HOST}:{database.port}", "REDIS_USER": "app"}
    with without_sidecar("own", program=program, **variables) as applier:
        with database.running():
            database.admin(f"{OLD_RULES} +acl|getuser")
            assert applier.call() == 503 and database.visit("app", ORIGINAL_PASSWORD)
            assert apply(applier, ORIGINAL_PASSWORD, ORIGINAL_PASSWORD, "new") == 204
            assert database.visit("app", ORIGINAL_PASSWORD) and database.visit("app", "new")
            assert apply(applier, "new") == 204 and applier.recheck == "60"
        assert applier.call() == 503
        with database.running():
            assert database.visit("app", "new") and not database.visit("app", ORIGINAL_PASSWORD)
            applier.passes()
            assert "acl|setuser" not in database.admin("INFO commandstats")


def test_server_with_a_module_is_never_rewritten(tmp_path):
    """The official image of Redis 8 passes its modules as arguments."""
    need("cc")
    (tmp_path / "empty.c").write_text(EMPTY_MODULE)
    shell("cc -shared -fPIC empty.c -o empty.so", tmp_path)
    database = Redis(tmp_path, "default", ["--loadmodule", str(tmp_path / "empty.so")])
    file = tmp_path / "users"
    file.write_text(
        "user admin on >admin +@all\nuser applier on >own +acl|getuser +acl|setuser +acl|save +config|rewrite\n"
    )
    with without_sidecar("own", **database.variables) as applier:
        with database.running():
            before = file.read_text(), database.admin("ACL LIST")
            assert apply(applier, ORIGINAL_PASSWORD) == 503 and "Add an ACL file" in applier.said
            assert (file.read_text(), database.admin("ACL LIST")) == before
        file.write_text(taken_over := f"{file.read_text()}user default_login_ off\n")  # as 0.7.0 leaves it
        with database.running():
            assert apply(applier, "new") == 204 and "warning: the server has modules" in applier.said
        assert file.read_text() == taken_over and applier.recheck == "5"
        with database.running():
            applier.passes()
            assert database.visit("default", "new") and not database.visit("default", ORIGINAL_PASSWORD)
    (tmp_path / "other").mkdir()
    database = Redis(tmp_path / "other", "app", database.options)
    with without_sidecar("own", **database.variables, REDIS_USER="app") as applier:
        with database.running():
            database.admin(OLD_RULES)
            assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, "new")) == (204, 204), applier.log
        with database.running():
            assert database.visit("app", "new")


def test_replica_with_the_applications_password_is_refused_or_reported(tmp_path):
    (tmp_path / "replica").mkdir()
    primary = Redis(tmp_path, "default", ["--repl-diskless-sync-delay", "0"])
    link = ["--replicaof", HOST, str(primary.port), "--masterauth", ORIGINAL_PASSWORD]
    replica = Redis(tmp_path / "replica", "default", link)
    hosts = ",".join(f"{HOST}:{each.port}" for each in (primary, replica))
    with primary.running(), replica.running(), without_sidecar("own", REDIS_HOSTS=hosts) as applier:
        for each in (primary, replica):
            each.admin(OLD_RULES)
        until(lambda: "master_link_status:up" in replica.admin("INFO replication"))
        assert apply(applier, ORIGINAL_PASSWORD) == 503 and applier.said.count("takeover: a replica") == 2
        for each in (primary, replica):
            each.admin("ACL SETUSER default_login_ off")  # as 0.7.0 leaves it
        assert apply(applier, "new") == 204 and "warning: a replica has the application's user" in applier.said
        primary.admin("CLIENT KILL TYPE replica")
        until(lambda: applier.call() == 503)
        assert "access: this replica has no link" in applier.said
        replica.admin("CONFIG SET masteruser admin masterauth admin")
        applier.passes()


def test_sentinel_is_named_as_a_host_and_as_a_client(tmp_path):
    database, port = Redis(tmp_path, "default"), reserved_port()
    (tmp_path / "sentinel.conf").write_text(f"""bind {HOST}\nport {port}\nuser applier on >own +acl|getuser +acl|setuser
        sentinel monitor shop {HOST} {database.port} 1\nsentinel auth-pass shop "{ORIGINAL_PASSWORD}"\n""")
    with database.running(), serving(tmp_path, ["redis-sentinel", "sentinel.conf"], lambda: listens(port)):
        database.admin(OLD_RULES)
        until(lambda: "name=sentinel-" in database.admin("CLIENT LIST"))
        with without_sidecar("own", REDIS_HOSTS=f"{HOST}:{port},{HOST}:{database.port}") as applier:
            assert apply(applier, ORIGINAL_PASSWORD) == 503
    assert "settings: this is a Sentinel" in applier.said and "takeover: a replica or its monitor" in applier.said


def test_log_warns_before_it_rewrites_a_server_and_the_manual_makes_that_start_again(tmp_path):
    """No command shows where a user was defined, so the applier cannot refuse only this server."""
    database = Redis(tmp_path, "default", ["--user", "reports", "on", ">reports", "+ping"])
    with without_sidecar("own", **database.variables) as applier, database.running():
        database.admin(OLD_RULES)
        assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, "new"), applier.call()) == (204, 204, 204)
        assert applier.log.count(warning := "warning: the server has no aclfile") == 1
        assert applier.log.index(warning) < applier.log.index("ready to rotate")
    with pytest.raises(AssertionError, match="Duplicate user found"), database.running():
        pass
    database.options = []
    with database.running():
        assert database.visit("default", "new") and "user reports on" in database.admin("ACL LIST")


def test_password_that_a_script_sets_locks_no_pod_out(tmp_path):
    database, variables = Redis(tmp_path, "app"), {"REDIS_USER": "app"}
    with database.running():
        database.admin(OLD_RULES)
        with without_sidecar("own", **database.variables, **variables) as applier:
            assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, "new")) == (204, 204)
            database.admin("ACL SETUSER app resetpass >scripted")
            assert apply(applier, "new", "new", "staged") == 409
        assert database.visit("app", "new") and not database.visit("app", "staged")
        with without_sidecar("own", **database.variables, **variables) as restarted:
            assert apply(restarted, "new") == 204
        assert database.visit("app", "new") and not database.visit("app", "scripted")


@pytest.mark.parametrize("has_applier", [False, True], ids=["before the takeover", "after it"])
def test_guide_adds_an_acl_file_that_keeps_every_login_and_admits_no_stranger(has_applier, tmp_path):
    (fill,), (values,) = code("#### Add an ACL file"), code("#### Add an ACL file", "yaml")
    (tmp_path / "included").write_text("user reports on >reports ~* +@all\n")
    database, files = Redis(tmp_path, "default"), [tmp_path / "users", tmp_path / "included"]
    files[0].write_text(f"user admin on >admin +@all\ninclude {files[1]}\n")
    password = "first" if has_applier else ORIGINAL_PASSWORD

    def type_step(client):
        script = fill.partition(" -- ")[2].replace("/data", str(tmp_path)).replace("redis-cli", client)
        return database.run(script, check=False).returncode

    with without_sidecar("own", **database.variables) as applier:
        with database.running():
            database.admin(OLD_RULES)
            if has_applier:
                assert (apply(applier, ORIGINAL_PASSWORD), apply(applier, password)) == (204, 204)
            stranger = database.client.partition(" --user")[0]
            assert type_step(stranger) != 0 and not (tmp_path / "users.acl").exists()
            assert type_step(database.client) == 0
        for file in files:
            file.write_text(re.sub(r"(?m)^user .*\n", "", file.read_text()))
        database.options = f"--{yaml.safe_load(values)['redisConfig']}".replace("/data", str(tmp_path)).split()
        with database.running():
            assert database.visit("default", password) and database.visit("reports", "reports")
            assert "NOAUTH" in database.run(f"{stranger} SET a 1").stdout
            assert (apply(applier, password), apply(applier, "second")) == (204, 204) and "warning" not in applier.said
    with database.running():
        assert [each for each in (ORIGINAL_PASSWORD, "first", "second") if database.visit("default", each)] == [
            "second"
        ]


@pytest.mark.parametrize("is_replaced", [False, True], ids=["volume", "chart"])
def test_guide_finds_a_server_whose_users_are_written_again_at_each_start(is_replaced, tmp_path):
    *before, after = re.findall(r"`(ACL [^`]*)`", GUIDE.partition("**Test a restart")[2].partition("\n## ")[0])
    database, file = Redis(tmp_path, "app"), tmp_path / "users"
    with database.running():
        database.admin("ACL SAVE")
        of_the_chart = file.read_text()
        database.admin("\n".join(before))
    if is_replaced:
        file.write_text(of_the_chart)
    with database.running():
        assert (database.admin(after) == "1") != is_replaced


def test_server_that_0_7_0_has_rewritten_starts_without_the_repeated_module(tmp_path):
    need("cc")
    (tmp_path / "empty.c").write_text(EMPTY_MODULE)
    shell("cc -shared -fPIC empty.c -o empty.so", tmp_path)
    database, file = Redis(tmp_path, "default", ["--loadmodule", str(tmp_path / "empty.so")]), tmp_path / "users"
    with database.running():
        database.admin("ACL SETUSER default resetpass >new\nCONFIG REWRITE")
    again = database.run(f"redis-server {file} --port 0 --unixsocket socket {' '.join(database.options)}", check=False)
    assert "Can't load module" in again.stdout
    file.write_text(re.sub(r"(?m)^loadmodule .*\n", "", file.read_text()))
    with database.running():
        assert database.visit("default", "new") and not database.visit("default", ORIGINAL_PASSWORD)
