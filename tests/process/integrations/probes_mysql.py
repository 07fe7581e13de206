"""What applications and their administrators do in MySQL and MariaDB. All but the last probes leave the login working."""

import re

import pymysql

from .databases import ORIGINAL_PASSWORD, MariaDB
from .probes import Probes, Subject, once_admitted
from .programs import CACHE, HOST, until

PROBES = Probes()
probe = PROBES.add
DEFINER = "A view or routine has another `DEFINER`"
LOCKED, FOREIGN, READING, LATER = (f"127.0.0.{number}" for number in range(2, 6))


def prepare(it: Subject) -> None:
    it.database.execute(None, it.fill("CREATE DATABASE {db}"), it.fill("CREATE DATABASE other_{db}"))
    it.admin(
        "REVOKE ALL ON shop.* FROM {app}",
        "GRANT ALL ON {db}.* TO {applier} WITH GRANT OPTION",
        "GRANT ALL ON other_{db}.* TO {applier} WITH GRANT OPTION",
        "GRANT ALL ON {db}.* TO {app}",
        "CREATE TABLE other_{db}.prices (id int, `a, b` int, cost int)",
        "CREATE TABLE other_{db}.gone (id int)",
        "GRANT SELECT ON other_{db}.gone TO {app}",
        "DROP TABLE other_{db}.gone",
        f"CREATE USER {{app}}@'{LOCKED}' IDENTIFIED BY '{ORIGINAL_PASSWORD}' ACCOUNT LOCK",
        f"CREATE USER {{app}}@'{FOREIGN}' IDENTIFIED BY 'for maintenance'",
        f"CREATE USER {{app}}@'{READING}' IDENTIFIED BY '{ORIGINAL_PASSWORD}'",
        *(f"GRANT SELECT ON other_{{db}}.prices TO {{app}}@'{host}'" for host in (LOCKED, FOREIGN, READING)),
    )
    it.must(
        "CREATE TABLE orders (id int)",
        "CREATE VIEW first_orders AS SELECT id FROM orders",
        "CREATE PROCEDURE count_orders() SELECT count(*) FROM orders",
    )


def _reads(it, what="*", **options):
    return it.run(f"SELECT {what} FROM other_{{db}}.prices", **options) == []


def _dump(it, options):
    is_mariadb = isinstance(it.database, MariaDB)
    dump = f"{CACHE}/mariadb/usr/bin/mariadb-dump" if is_mariadb else f"{CACHE}/mysql/bin/mysqldump"
    login = f"--no-defaults -h {HOST} -P {it.database.port} -u {it.login[0]}"
    options += " --no-tablespaces" + ("" if is_mariadb else " --set-gtid-purged=OFF")
    return it.database.run(f"{dump} {login} {options} {it.name}", check=False, MYSQL_PWD=it.login[1]).returncode


# -- migrations, dump tools, pools and jobs ----------------------------------------------------------------------------


@probe()
def use_and_replace_what_an_earlier_login_has_created(it):
    it.must(
        "CREATE TABLE items (id int)",
        "CREATE VIEW small AS SELECT id FROM items",
        "CREATE PROCEDURE count_items() SELECT count(*) FROM items",
    )
    it.rotate()
    return it.run("INSERT INTO small VALUES (1)", "CALL count_items()"), it.run(
        "CALL count_orders()",
        "ALTER TABLE items ADD size int, ADD INDEX (id)",
        "CREATE OR REPLACE VIEW small AS SELECT id, size FROM items",
        "DROP PROCEDURE count_items",
        "CREATE TEMPORARY TABLE t AS SELECT * FROM first_orders",
        "LOCK TABLES items WRITE",
    )


@probe(DEFINER)
def alter_a_view(it):
    return it.run("ALTER VIEW first_orders AS SELECT id FROM orders WHERE id")


@probe(DEFINER)
def load_a_dump(it):
    return it.run("CREATE OR REPLACE DEFINER = {app}@`%` VIEW loaded AS SELECT 1")


@probe(DEFINER)
def dump_routines(it):
    return _dump(it, "--routines")


@probe()
def dump_tables_views_and_events(it):
    assert _dump(it, "--events --triggers") == 0


@probe()
def run_an_event_of_an_earlier_login_with_a_later_privilege(it):
    it.admin("SET GLOBAL event_scheduler = ON")
    it.must("CREATE EVENT copy ON SCHEDULE EVERY 1 SECOND DISABLE DO INSERT INTO other_{db}.prices (id) VALUES (1)")
    definer = it.login[0]
    it.rotate()
    it.change("GRANT INSERT ON other_{db}.prices TO {app}")
    it.admin(f"ALTER DEFINER = `{definer}`@`%` EVENT copy ENABLE")
    until(lambda: it.admin("SELECT 1 FROM other_{db}.prices"))
    it.change("DROP EVENT copy", "REVOKE INSERT ON other_{db}.prices FROM {app}", "TRUNCATE other_{db}.prices")


@probe("The session has another user name")
def ask_for_its_name(it):
    return it.run("SELECT USER()") == [(f"{it.tenant.user}@{HOST}",)]


@probe("The application cannot see or end all of its own sessions")
def end_a_session_from_before_the_rotation(it):
    with it.overlap() as old:
        earlier = it.database.connect(old)
        return it.run(f"KILL {earlier.thread_id()}")


@probe()
def end_its_other_session(it):
    other = it.database.connect(it.login)
    return it.run(f"KILL {other.thread_id()}")


# -- administrators ----------------------------------------------------------------------------------------------------


@probe()
def connect_from_other_hosts(it):
    found = [_reads(it, bind_address=host) for host in (HOST, LOCKED, FOREIGN, READING)]
    found.append(_reads(it, bind_address=FOREIGN, login=(it.tenant.user, "for maintenance")))
    it.change(f"ALTER USER {{app}}@'{LOCKED}' ACCOUNT UNLOCK", f"ALTER USER {{app}}@'{READING}' ACCOUNT LOCK")
    return [*found, *(_reads(it, bind_address=host) for host in (LOCKED, READING))]


@probe()
def add_rename_and_drop_hosts(it):
    password = it.login[1].replace("\\", "\\\\").replace("'", "''")
    it.change(
        f"CREATE USER {{app}}@'{LATER}' IDENTIFIED BY '{password}'",
        f"GRANT SELECT ON other_{{db}}.prices TO {{app}}@'{LATER}'",
    )
    found = [_reads(it, bind_address=LATER)]
    it.rotate()
    found.append(_reads(it, bind_address=LATER))
    it.change(f"DROP USER {{app}}@'{FOREIGN}'", f"RENAME USER {{app}}@'{LATER}' TO {{app}}@'127.0.0.6'")
    found += [_reads(it, bind_address=host) for host in (LATER, "127.0.0.6")]
    return [*found, it.works(bind_address=LATER), it.works(bind_address=FOREIGN)]


@probe()
def grant_and_revoke(it):
    found = []
    for statement in (
        "GRANT SELECT (id, `a, b`) ON other_{db}.prices TO {app}",
        "REVOKE SELECT (`a, b`) ON other_{db}.prices FROM {app}",
        "GRANT SELECT ON other_{db}.prices TO {app}",
        "GRANT ALL ON other_{db}.prices TO {app} WITH GRANT OPTION",
        "REVOKE SELECT, GRANT OPTION ON other_{db}.prices FROM {app}",
        "GRANT ALL ON other_{db}.* TO {app}",
        "REVOKE INSERT, DROP ON other_{db}.* FROM {app}",
        "REVOKE ALL ON other_{db}.* FROM {app}",
        "REVOKE ALL ON other_{db}.prices FROM {app}",
    ):
        it.change(statement)
        found.append(_privileges_on_prices(it))
    return found


def _privileges_on_prices(it):
    lines = (line.replace(it.login[0], "").replace(it.name, "") for (line,) in it.run("SHOW GRANTS"))
    return sorted(sorted(re.findall(r"\w+", line)) for line in lines if "other_" in line and "gone" not in line)


@probe()
def grant_and_revoke_a_default_role(it):
    preposition = "FOR" if isinstance(it.database, MariaDB) else "TO"
    it.admin("CREATE ROLE reader_{db}", "GRANT SELECT ON other_{db}.* TO reader_{db}")
    it.admin("GRANT reader_{db} TO {applier} WITH ADMIN OPTION", "GRANT UPDATE ON mysql.* TO {applier}")
    it.change("GRANT reader_{db} TO {app}", f"SET DEFAULT ROLE reader_{{db}} {preposition} {{app}}")
    found = [_reads(it)]
    it.rotate()
    found.append(_reads(it))
    it.change(f"SET DEFAULT ROLE NONE {preposition} {{app}}")
    found += [_reads(it), it.run("SET ROLE reader_{db}")]
    it.change("REVOKE reader_{db} FROM {app}")
    return [*found, it.run("SET ROLE reader_{db}")]


@probe()
def lock_expire_restrict_and_lift_that(it):
    found = []
    for options in ("ACCOUNT LOCK", "ACCOUNT UNLOCK", "REQUIRE X509", "REQUIRE SUBJECT 'it''s'", "REQUIRE NONE"):
        it.change(f"ALTER USER {{app}} {options}")
        found.append(it.works())
    it.change("ALTER USER {app} PASSWORD EXPIRE")
    found.append(it.works())
    password = it.login[1].replace("\\", "\\\\").replace("'", "''")
    it.change(f"ALTER USER {{app}} IDENTIFIED BY '{password}'")
    return [*found, it.works()]


@probe()
def keep_limits_through_a_rotation(it):
    it.change("ALTER USER {app} WITH MAX_USER_CONNECTIONS 1 MAX_UPDATES_PER_HOUR 999 PASSWORD EXPIRE INTERVAL 99 DAY")
    it.rotate()
    ((shown,),) = it.admin("SHOW CREATE USER {login}")
    it.change("ALTER USER {app} WITH MAX_USER_CONNECTIONS 0 MAX_UPDATES_PER_HOUR 0 PASSWORD EXPIRE DEFAULT")
    return shown.partition(" MAX_")[2].partition(" DAY")[0]


@probe("A connection limit counts each login by itself")
def exceed_a_limit_during_the_overlap(it):
    with it.overlap() as old:
        it.change("ALTER USER {app} WITH MAX_USER_CONNECTIONS 1")
        with once_admitted(lambda: it.database.connect(old), pymysql.OperationalError):
            found = it.is_admitted_soon()
        it.change("ALTER USER {app} WITH MAX_USER_CONNECTIONS 0")
    return found


@probe("A change to the original takes up to a minute")
def lock_at_once(it):
    it.admin("ALTER USER {app} ACCOUNT LOCK")
    found = it.works()
    it.change("ALTER USER {app} ACCOUNT UNLOCK")
    return found


@probe("The applier copies only the privileges and settings that it may grant")
def grant_what_the_applier_lacks(it):
    it.change("GRANT PROCESS ON *.* TO {app}")
    found = any("PROCESS" in line for (line,) in it.run("SHOW GRANTS"))
    it.change("REVOKE PROCESS ON *.* FROM {app}")
    return found


@probe("A change to a generated user does not last")
def grant_to_the_login(it):
    it.change("GRANT SELECT ON other_{db}.* TO {login}")
    assert _reads(it)
    it.rotate()
    return _reads(it)


@probe("A password that you set by hand does not last")
def set_a_password(it):
    it.change("ALTER USER {app} IDENTIFIED BY 'by hand'")
    return it.works(login=(it.tenant.user, "by hand"))


@probe("If you set a password by hand, the applier adds the secret's password again")
def use_both_passwords(it):
    by_hand = it.tenant.user, "by hand"
    found = it.works(login=by_hand) and it.works()
    it.login = by_hand if it.works(login=by_hand) else it.login
    return found


@probe("Dropping the original does not end the logins")
def drop_the_original(it):
    hosts = it.admin(f"SELECT host FROM mysql.user WHERE user = '{it.tenant.user}'")
    it.change(*(f"DROP USER {{app}}@'{host}'" for (host,) in hosts))
    return it.works()
