"""Redis. A user can have several passwords, so its name and its permissions stay. Users are not replicated.

Without an `aclfile`, users are saved with CONFIG REWRITE. If an argument or an included file defines one of them too,
Redis fails to start with `Duplicate user found`. The definition must then stay only in the configuration file.

CONFIG REWRITE works only if Redis loads no modules, and its configuration file is on a persistent volume. The charts of
Bitnami, CloudPirates, Valkey and DandyDeveloper write their users again at each start. Those of Valkey and CloudPirates
keep the applier's users with `aclfile /data/users.acl`. So does groundhog2k's, with that line in `redisConfig` and a
`storage.requestedSize`.
"""

import contextlib
import hashlib
from collections.abc import Iterator, Set
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftsafe.applier import errors
from raftsafe.applier.errors import Code, NotAppliedError, WrongPasswordError
from raftsafe.applier.plan import Survey
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings

_ANY_PASSWORD: Final = "nopass"  # noqa: S105
"""The flag of a user that needs no password. It is also the key of that login."""
_APPLIER: Final = "the applier"
_RULES: Final = "+acl|getuser +acl|setuser +acl|save +config|rewrite"
_EMPTY_PASSWORD: Final = hashlib.sha256(b"").hexdigest()
_NEEDS_ACL_FILE: Final = 'follow "Add an ACL file" in docs/databases.md, because an empty file admits anybody'
_unsaved: set[str] = set()
"""The hosts with a change that a restart of the server would lose."""


@contextlib.contextmanager
def session(host: str, secret: Secret, settings: Settings) -> Iterator[_Redis]:
    with _connect(host, secret.own, settings, _APPLIER) as client:
        yield _Redis(client, host, secret, settings)


def _connect(host: str, login: Login, settings: Settings, who: str) -> Any:
    options: dict[str, Any] = {"socket_connect_timeout": 3, "socket_timeout": 3, "retry": Retry(NoBackoff(), 0)}
    if settings.tls_mode:
        options["ssl_ca_certs"] = settings.tls_ca_file or None
        options["ssl_cert_reqs"] = "none" if settings.tls_mode == "require" else "required"
        options["ssl_check_hostname"] = settings.tls_mode == "verify-full"
    url = f"{'rediss' if settings.tls_mode else 'redis'}://{host}"
    try:
        return redis.Redis.from_url(
            url, username=login.user, password=login.password, protocol=2, single_connection_client=True, **options
        )
    except redis.AuthenticationError:
        if who == _APPLIER:
            hint = "check that this user exists with the password in its secret, and that the host is not a Sentinel"
            raise NotAppliedError(Code.PASSWORD, f"the server refuses the password of {who}", hint) from None
        raise WrongPasswordError(who) from None
    except (redis.RedisError, OSError) as error:
        raise _other_failure(error, f"{who} cannot log in") from None
    except ValueError:
        raise NotAppliedError(Code.SETTINGS, "this is not a host", "write HOST or HOST:PORT in REDIS_HOSTS") from None


def _other_failure(error: Exception, cause: str) -> NotAppliedError:
    if failure := errors.network_failure(error):
        return failure
    if type(error) is redis.ConnectionError:
        return errors.lost_connection()
    return NotAppliedError(Code.SERVER, f"{cause} ({type(error).__name__})", "see the server's log")


def _pairs(reply: list[Any] | None) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True)) if reply else {}


def _is_loaded_from_file(module: list[Any]) -> bool:
    """CONFIG REWRITE adds such a module to the file, and a server that also gets it as an argument then cannot start.

    A built-in module has no path, or in Valkey its name. Redis 6 reports no path, and adds no module to the file.
    """
    described = _pairs(module)
    return described.get(b"path", b"") not in (b"", described[b"name"])


def _is_replica_or_sentinel(client: dict[str, str]) -> bool:
    flags = client.get("flags", "")
    is_replica = "S" in flags and "O" not in flags  # a client that runs MONITOR has both
    return is_replica or client.get("name", "").startswith("sentinel-")


class _Redis:
    """See reconcile.Server."""

    def __init__(self, client: Any, host: str, secret: Secret, settings: Settings) -> None:
        self._client = client
        self._host = host
        self._secret = secret
        self._settings = settings
        self._hashes: frozenset[str] = frozenset()
        self._has_modules = False
        self._lacks_acl_file = False
        self._forgets = False
        """0.7.0 has taken over a server with modules and no ACL file. Its rotations go on, and are not saved."""

    def _run(self, command: str, *arguments: str) -> Any:
        """Return the reply as the server sends it, which the driver does if the command's words are separate."""
        try:
            return self._client.execute_command(*command.split(), *arguments)
        except redis.exceptions.NoPermissionError:
            hint = f"ACL SETUSER {self._secret.own.user} {_RULES}"
            raise NotAppliedError(Code.RIGHTS, f"the applier may not run {command}", hint) from None
        except (redis.RedisError, OSError) as error:
            if not str(error).lower().startswith(("unknown command", "unknown subcommand")):
                raise _other_failure(error, f"{command} has failed") from None
            hint = "the applier needs Redis 6 or later with ACL commands; ElastiCache manages users only in its own API"
            raise NotAppliedError(Code.SERVER, f"the server does not offer {command}", hint) from None

    def _ask(self, command: str, *arguments: str) -> Any:
        """Return the reply to a command that a rotation does not depend on, or None if the server does not run it."""
        try:
            return self._client.execute_command(*command.split(), *arguments)
        except redis.ResponseError:
            return None
        except (redis.RedisError, OSError) as error:
            raise _other_failure(error, f"{command} has failed") from None

    def _allow_itself(self, command: str, *arguments: str) -> None:
        """Add a command that the guides of earlier releases did not give the applier. It need not be saved."""
        try:
            self._client.execute_command(*command.split(), *arguments)
        except redis.exceptions.NoPermissionError:
            self._ask("ACL SETUSER", self._secret.own.user, "+" + command.lower().replace(" ", "|"))
        except redis.RedisError, OSError:
            pass  # the next command reports this

    def _allow_itself_to_see_replicas(self) -> None:
        self._allow_itself("CONFIG GET", "masteruser")
        self._allow_itself("CLIENT LIST", "TYPE", "replica")
        self._allow_itself("ROLE")

    def _describe(self, user: str) -> dict[bytes, Any] | None:
        return _pairs(self._run("ACL GETUSER", user)) or None

    def key(self, login: Login) -> str:
        return hashlib.sha256(login.password).hexdigest()

    def survey(self) -> Survey:
        greeting = _pairs(self._ask("HELLO", "2"))
        if greeting.get(b"mode") == b"sentinel":
            hint = "list the primary server and each replica in REDIS_HOSTS instead"
            raise NotAppliedError(Code.SETTINGS, "this is a Sentinel, which has users of its own and no data", hint)
        self._has_modules = any(map(_is_loaded_from_file, greeting.get(b"modules", ())))
        self._allow_itself("ACL GETUSER", self._secret.own.user)
        self._close_empty_password()
        user = self._describe(self._secret.original)
        if user is None or b"off" in user[b"flags"]:
            hint = "check REDIS_USER or the user name in the secret, or create that user with its permissions"
            raise NotAppliedError(Code.TAKEOVER, "the application's user does not exist, or is off", hint)
        self._hashes = frozenset(each.decode() for each in user[b"passwords"])
        needs_none = _ANY_PASSWORD.encode() in user[b"flags"]
        active = frozenset([_ANY_PASSWORD]) if needs_none else self._hashes
        has_marker = self._describe(self._secret.prefix) is not None
        if has_marker:
            self._allow_itself_to_see_replicas()
        if has_marker or not self._has_modules:  # a takeover with modules needs the file, or is refused
            self._allow_itself("CONFIG GET", "aclfile")
            self._lacks_acl_file = self._ask("CONFIG GET", "aclfile") == [b"aclfile", b""]
            self._forgets = self._has_modules and self._lacks_acl_file
        # No applier sets that flag, so it counts as older than any password. So does what a restart brings back.
        older = {_ANY_PASSWORD, *(self._hashes if self._forgets else ())}
        return Survey(
            active,
            frozenset(),
            has_marker,
            serials=dict.fromkeys(older, -1),
            forgets=self._forgets,
            keeps_user=True,
            warnings=tuple(self._warnings(has_marker=has_marker)),
            by_hand=active,
        )

    def _close_empty_password(self) -> None:
        """The guide of 0.7.0 gave the applier's user an empty password if `safe get` failed, and a repeat kept that."""
        own = self._secret.own
        if own.password and _EMPTY_PASSWORD.encode() in (self._describe(own.user) or {}).get(b"passwords", ()):
            self._run("ACL SETUSER", own.user, f"!{_EMPTY_PASSWORD}")
            with contextlib.suppress(NotAppliedError):
                self._save()

    def _warnings(self, *, has_marker: bool) -> Iterator[str]:
        if self._forgets:
            yield f"the server has modules, so a restart loses new passwords until the next check; {_NEEDS_ACL_FILE}"
        elif self._lacks_acl_file:  # no command shows where a user was defined, and not saving would lose logins
            yield (
                "the server has no aclfile, so users are saved in its configuration file, which a chart may replace, "
                f"and it cannot restart if an argument or an included file defines one too; {_NEEDS_ACL_FILE}"
            )
        if has_marker and (self._replication_hash() or self._serves_as_user("TYPE", "replica")):
            yield "a replica has the application's user, and fails when it reconnects with a retired password"

    def _replication_hash(self) -> str:
        """Return the hash of the password with which this server would replicate as the application's user, or ""."""
        settings = _pairs(self._ask("CONFIG GET", "master*"))
        password = settings.get(b"masterauth")
        user = settings.get(b"masteruser") or b"default"
        return hashlib.sha256(password).hexdigest() if password and user == self._secret.original.encode() else ""

    def _serves_as_user(self, *selection: str) -> bool:
        """Return whether a replica or a Sentinel is connected as the application's user."""
        lines = (self._ask("CLIENT LIST", *selection) or b"").decode(errors="replace").splitlines()
        clients = (dict(word.partition("=")[::2] for word in line.split()) for line in lines)
        return any(
            client.get("user") == self._secret.original and _is_replica_or_sentinel(client) for client in clients
        )

    def log_in(self, login: Login) -> None:
        _connect(self._host, login, self._settings, "the application's user").close()

    def is_complete(self, login: Login) -> bool:
        return self.key(login) in self._hashes

    def prove_rights(self) -> None:
        if self._has_modules:
            self._save()  # to refuse before any change
        self._allow_itself_to_see_replicas()
        if self._replication_hash() in self._hashes or (self._hashes and self._serves_as_user()):
            raise errors.replica_uses_login()
        self._change(self._secret.prefix, "off")

    def enable(self, login: Login) -> None:
        self._change(self._secret.original, f"#{self.key(login)}")

    def retire(self, key: str) -> None:
        if key != _ANY_PASSWORD:  # adding a password has removed that flag
            self._change(self._secret.original, f"!{key}")

    def _change(self, user: str, rule: str) -> None:
        if self._host not in _unsaved:
            self._save()  # to refuse a change that cannot be saved
        _unsaved.add(self._host)
        self._run("ACL SETUSER", user, rule)

    def tidy(self, unwanted: Set[str]) -> None:
        if self._host in _unsaved:
            self._save()
            _unsaved.discard(self._host)
        self._check_replication()

    def _check_replication(self) -> None:
        """An earlier release has taken such servers over, and an administrator can add one."""
        if self._replication_hash() in ("", *map(self.key, self._secret.logins)):
            return
        role, *details = self._ask("ROLE") or [None]
        if role == b"slave" and details[2] not in (b"connected", b"sync"):
            cause = "this replica has no link, and replicates as the application's user with a password that is retired"
            raise NotAppliedError(Code.ACCESS, cause, "give it a user of its own, in masteruser and masterauth")

    def _save(self) -> None:
        """Write the users to the server's ACL file, or to its configuration file if it has none."""
        if self._forgets:
            return
        try:
            try:
                self._client.execute_command("ACL SAVE")
            except redis.ResponseError as error:
                if "not configured to use an ACL file" not in str(error):
                    raise
                if self._has_modules:
                    cause = "the server has modules, and CONFIG REWRITE could leave it unable to start"
                    raise NotAppliedError(Code.SERVER, f"{cause}, so nothing was changed", _NEEDS_ACL_FILE) from None
                self._client.execute_command("CONFIG REWRITE")
        except redis.ResponseError:
            raise NotAppliedError(
                Code.RIGHTS,
                "the server cannot save its users, so a restart would bring old passwords back",
                f"{_NEEDS_ACL_FILE}; the applier needs {_RULES}; that excludes ElastiCache, which manages users only "
                "in its own API",
            ) from None
        except (redis.RedisError, OSError) as error:
            raise _other_failure(error, "cannot save the users") from None
