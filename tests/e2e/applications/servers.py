"""Databases as a team already runs them: each initializes its empty volume from the application's Kubernetes Secret."""

from typing import Final, NamedTuple

from raftsafe.version import VERSION

from ...lab.host import CACHE
from .workloads import IMAGE, Document

APPLIER_IMAGE: Final = f"localhost/raftsafe/applier:{VERSION}"


class Server(NamedTuple):
    name: str
    title: str
    """Its name in the guide."""
    driver: str
    port: int
    script: str
    """Starts it, with the Secret in $DB_USER and $DB_PASSWORD."""
    admin: str
    """An administrator's client."""
    log_in: str
    """Logs in with the Kubernetes Secret."""
    refusal: str
    """What `log_in` prints if the server refuses."""
    failures: tuple[str, str] | None
    """A query for its count of failed logins, and the text before that number. None if only its log has them."""
    owners: str = ""
    """A query for the owner of each table or view."""
    visits: str = "SELECT line FROM visits"
    user: str = "app"
    client_image: str = IMAGE
    """An image with Python and `driver`."""
    host_paths: tuple[str, ...] = ()
    keeps_user: bool = False


POSTGRESQL: Final = Server(
    name="postgresql",
    title="PostgreSQL",
    driver="psycopg",
    port=5432,
    script="""
        if [ ! -e /data/db ]; then
          initdb --no-sync --auth-local=peer --auth-host=scram-sha-256 /data/db
          echo 'host all all all scram-sha-256' >> /data/db/pg_hba.conf
          echo "CREATE ROLE $DB_USER LOGIN PASSWORD '$DB_PASSWORD'
            CREATE DATABASE shop OWNER $DB_USER" | postgres --single -FD /data/db
          echo "SET ROLE $DB_USER; CREATE TABLE visits (line text)" | postgres --single -FD /data/db shop
        fi
        chmod 0700 /data/db
        exec postgres -FD /data/db -c 'listen_addresses=*'""",
    admin="psql -qAt -v ON_ERROR_STOP=1 -U postgres -d shop",
    log_in='PGPASSWORD=$DB_PASSWORD psql -h 127.0.0.1 -U "$DB_USER" shop -c ""',
    refusal="password authentication failed",
    failures=None,
    owners="SELECT tableowner FROM pg_tables WHERE schemaname = 'public'",
)

REDIS: Final = Server(
    name="redis",
    title="Redis",
    driver="redis",
    port=6379,
    script="""
        [ -e /data/redis.conf ] || echo 'user admin on >admin ~* +@all' > /data/redis.conf
        exec redis-server /data/redis.conf --dir /data --requirepass "$DB_PASSWORD" """,
    admin="redis-cli -e --no-auth-warning --user admin --pass admin",
    log_in="REDISCLI_AUTH=$DB_PASSWORD redis-cli -e PING",
    refusal="WRONGPASS",
    failures=("INFO stats", "acl_access_denied_auth:"),
    visits="LRANGE visits 0 -1",
    user="default",
    keeps_user=True,
)


def _mysql(title: str, initialize: str, serve: str, client: str) -> Server:
    """No image has these servers, so their pods mount the host's programs and libraries. `{}` stands for options."""
    options = "--no-defaults --datadir=/data/db --skip-name-resolve --user=root --innodb-use-native-aio=0"
    return Server(
        name=title.lower(),
        title=title,
        driver="pymysql",
        port=3306,
        script=f"""
            touch /tmp/init.sql
            if [ ! -e /data/db ]; then
              {initialize.format(options)}
              echo "CREATE USER $DB_USER IDENTIFIED BY '$DB_PASSWORD';
                GRANT ALL ON shop.* TO $DB_USER;
                CREATE DATABASE shop;
                CREATE TABLE shop.log (line text);
                CREATE DEFINER = $DB_USER@'%' VIEW shop.visits AS SELECT line FROM shop.log;" > /tmp/init.sql
            fi
            exec {serve.format(options)} --socket=/tmp/socket --init-file=/tmp/init.sql""",
        admin=f"{client} --no-defaults -N -S /tmp/socket -u root shop",
        log_in=f'MYSQL_PWD=$DB_PASSWORD {client} --no-defaults -h 127.0.0.1 -u "$DB_USER" -e "SELECT 1"',
        refusal="Access denied",
        failures=None,  # Aborted_connects also counts a pod that is stopped during its handshake
        owners="SELECT SUBSTRING_INDEX(definer, '@', 1) FROM information_schema.views WHERE table_schema = 'shop'",
        client_image=APPLIER_IMAGE,
        host_paths=("/usr", str(CACHE / title.lower())),
        keeps_user=title == "MySQL",
    )


_MYSQLD: Final = f"{CACHE}/mysql/bin/mysqld {{}} --mysqlx=off --performance-schema=off --innodb-redo-log-capacity=8M"
_MARIADB: Final = CACHE / "mariadb" / "usr"
_MARIADB_OPTIONS: Final = f"{{}} --basedir={_MARIADB} --innodb-log-file-size=8M"
SERVERS: Final = (
    POSTGRESQL,
    REDIS,
    _mysql(
        "MySQL", f"{_MYSQLD} --initialize-insecure", f"{_MYSQLD} --log-error-verbosity=3", f"{CACHE}/mysql/bin/mysql"
    ),
    _mysql(
        "MariaDB",
        f"{_MARIADB}/bin/mariadb-install-db {_MARIADB_OPTIONS} --skip-test-db",
        f"{_MARIADB}/sbin/mariadbd {_MARIADB_OPTIONS}",
        f"{_MARIADB}/bin/mariadb",
    ),
)


def variables(secret: str, **keys: str) -> list[Document]:
    return [{"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}} for name, key in keys.items()]


def login_variables(secret: str = "db", suffix: str = "") -> list[Document]:
    return variables(secret, **{f"DB_USER{suffix}": "user", f"DB_PASSWORD{suffix}": "password"})


def manifests(server: Server) -> list[Document]:
    """Return its Service and StatefulSet. It has no probe, which MySQL would count as a failed login."""
    labels, paths = {"app": "database"}, {f"host-{number}": path for number, path in enumerate(server.host_paths)}
    mounts = [{"name": name, "mountPath": path, "readOnly": True} for name, path in paths.items()]
    container = {
        "name": "database",
        "image": IMAGE,
        "command": ["sh", "-ec", server.script],
        "env": login_variables(),
        "resources": {"requests": {"cpu": "50m"}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, *mounts],
    }
    pod = {
        "securityContext": {} if paths else {"runAsUser": 999, "fsGroup": 999},
        "containers": [container],
        "volumes": [{"name": name, "hostPath": {"path": path, "type": "Directory"}} for name, path in paths.items()],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "256Mi"}}}
    workload = {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    service = {"selector": labels, "ports": [{"port": server.port}]}
    return [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "database"}, "spec": service},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "database"}, "spec": workload},
    ]
