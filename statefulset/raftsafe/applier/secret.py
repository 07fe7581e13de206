"""Reads one version of the secret from the sidecar's files, and finds the logins in it.

If the field for the user name or the password is missing, one with a similar name is used, provided that there is only
one.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, assert_never

from raftsafe.applier import copies
from raftsafe.applier.errors import Code, NotAppliedError
from raftsafe.applier.kinds import UserName
from raftsafe.applier.settings import Settings

INFIX: Final = "_login_"
"""By default, a generated user name is the original one, this text, and random characters."""
_SLOTS: Final = ("", ".previous", ".next")
_PASSWORD_NAME: Final = re.compile(r"pass|pwd|(?<![a-z])pw(?![a-z])", re.IGNORECASE)
_USER_NAME: Final = re.compile(r"user|login|role", re.IGNORECASE)


@dataclass(frozen=True)
class Login:
    user: str = field(repr=False)
    password: bytes = field(repr=False)


@dataclass(frozen=True, repr=False)
class Secret:
    """One version, and what follows from it and the settings."""

    logins: tuple[Login, ...]
    """One to three different logins. The current one is first."""
    original: str
    """The user that existed before the applier, or "" if there is none. If `keeps_user`, it is the only one."""
    prefix: str
    """The start of the user names that the applier creates."""
    fixed_fields: Mapping[str, bytes]
    """The fields that a rotation does not change."""
    own: Login
    """The applier's own login."""
    keeps_user: bool = False
    """A rotation changes only the password."""

    def copies_of(self, login: Login, *, user_changes: bool) -> list[str]:
        """Return the fields that would keep this login after a rotation, such as a connection URL."""

        def is_copy(name: str, value: bytes) -> bool:
            if _PASSWORD_NAME.search(name) and value == login.password:
                return True
            if user_changes and _is_user_field(name) and value == login.user.encode():
                return True
            return copies.contains(value, login.user.encode(), login.password)

        return sorted(name for name, value in self.fixed_fields.items() if is_copy(name, value))


def read(settings: Settings) -> Secret:
    """Raises NotAppliedError if a file is missing, or the secret cannot be applied."""
    hint = "list it in raftsafe.io/secrets, and grant it to the applier's service account"
    try:
        own_password = settings.own_secret.read_bytes()
    except OSError as error:
        cause = f"cannot read the applier's password from {settings.own_secret} ({error.strerror})"
        raise _refused(cause, f"create that secret with a single value, {hint}") from None
    try:
        directory = settings.secret.resolve()  # once, so that all files are from one version
        fields = {path.name: path.read_bytes() for path in directory.iterdir()}
    except NotADirectoryError:
        fields = {}  # a single value, without overlap
    except OSError as error:
        raise _refused(f"cannot read {settings.secret} ({error.strerror})", hint) from None
    return interpret(fields, Login(settings.own_user, own_password), settings)


def interpret(fields: Mapping[str, bytes], own: Login, settings: Settings) -> Secret:
    """Find the logins in the fields of a version. Pure."""
    generated = sorted(name for name in fields if all(name + slot in fields for slot in _SLOTS))
    rotating = {name + slot for name in generated for slot in _SLOTS}
    fixed = {name: value for name, value in fields.items() if name not in rotating}
    if not generated:
        raise _refused(
            "this version has no field with an overlap, as after a rollback to the imported version or a put without "
            "--overlap, so applying it would lock running pods out",
            "undo that with `safe rollback`, or keep its values and repeat `safe patch` with --generate and --overlap",
        )
    password_field = _choose(generated, "password", settings.password_field, filter(_PASSWORD_NAME.search, generated))
    passwords = [fields[password_field + slot] for slot in _SLOTS]
    if not all(passwords):
        raise _refused("a password is empty", "write another one")
    if settings.kind.value.has_text_passwords:
        for password in passwords:
            _line(password, "a password")
    if kept_user := _kept_user(fixed, generated, settings):
        original = kept_user
        users = [kept_user] * len(_SLOTS)
        prefix = kept_user + INFIX
    else:
        user_field = _choose(generated, "user", settings.user_field, filter(_is_user_field, generated))
        users = [_line(fields[user_field + slot], "a user name") for slot in _SLOTS]
        original, prefix = _names(users, settings)
    logins = tuple(dict.fromkeys(map(Login, users, passwords, strict=True)))
    if not kept_user and len(logins) != len(set(users)):
        raise _refused("a new password needs a new user name", "generate both fields, or change both")
    if own.user == original or own.user.startswith(prefix):
        cause = "the applier's own user is one that it would retire"
        raise NotAppliedError(Code.SETTINGS, cause, "give it a login of its own, and name that in APPLIER_USER")
    return Secret(logins, original, prefix, fixed, own, keeps_user=bool(kept_user))


def _refused(cause: str, hint: str) -> NotAppliedError:
    return NotAppliedError(Code.SECRET, cause, hint)


def _is_user_field(name: str) -> bool:
    return bool(_USER_NAME.search(name)) and not _PASSWORD_NAME.search(name)


def _choose(generated: list[str], meaning: str, configured: str, likely: Iterable[str]) -> str:
    """Return the generated field that holds the "user" or the "password". Only names decide, never values."""
    name = configured or meaning
    if name in generated:
        return name
    candidates = [] if configured else list(likely)
    if len(candidates) == 1:
        return candidates[0]
    raise _refused(
        f"cannot tell which field has the {meaning} (generated with an overlap: {', '.join(generated) or 'none'})",
        f"give that field --generate and --overlap, and name it in {meaning.upper()}_FIELD",
    )


def _line(value: bytes, what: str) -> str:
    text = value.decode(errors="surrogateescape")  # a surrogate is not printable
    if not text or not text.isprintable():
        raise _refused(f"{what} is not one line of text", "write it again, without a line break at its end")
    return text


def _kept_user(fixed: Mapping[str, bytes], generated: list[str], settings: Settings) -> str:
    """Return the user whose password alone rotates, or "" if each login has a user of its own."""
    match user_name := settings.kind.value.user_name:
        case UserName.CHANGES:
            return ""
        case UserName.CHANGES_IF_GENERATED:
            is_generated = (
                settings.user_field in generated if settings.user_field else any(map(_is_user_field, generated))
            )
            return "" if is_generated else _fixed_user(fixed, settings)
        case UserName.STAYS:
            return settings.redis_user or _redis_user(fixed, generated, settings)
        case _:
            assert_never(user_name)


def _fixed_user(fixed: Mapping[str, bytes], settings: Settings) -> str:
    if settings.keep_original:
        hint = "generate the user name too, or remove that variable"
        raise NotAppliedError(Code.SETTINGS, "KEEP_ORIGINAL is set, and the secret generates no other user", hint)
    chosen = settings.user_field or ("user" if "user" in fixed else "")
    names = [name for name in fixed if (name == chosen if chosen else _is_user_field(name))]
    users = {_line(fixed[name], "a user name") for name in names}
    if settings.original_user and users and settings.original_user not in users:
        raise _refused("the user name in the secret is not ORIGINAL_USER", "correct one of them, or set USER_FIELD")
    if not settings.original_user and len(users) != 1:
        cause = f"cannot tell the user from the fields ({', '.join(sorted(fixed)) or 'only generated ones'})"
        raise _refused(cause, "name its field in USER_FIELD, or the user in ORIGINAL_USER")
    return settings.original_user or users.pop()


def _redis_user(fixed: Mapping[str, bytes], generated: list[str], settings: Settings) -> str:
    names = [settings.user_field] if settings.user_field else list(filter(_is_user_field, [*fixed, *generated]))
    if not names:
        return "default"
    if len(names) > 1 or names[0] not in fixed:
        hint = "keep one user name that is not generated, or set REDIS_USER"
        raise _refused(f"cannot tell the Redis user from {', '.join(names)}", hint)
    return _line(fixed[names[0]] or b"default", "a user name")


def _names(users: list[str], settings: Settings) -> tuple[str, str]:
    """Return the original user and the prefix. Without settings, any name tells both, so nothing is remembered."""
    original = settings.original_user
    if not original and not settings.owner:
        original = users[0].rpartition(INFIX)[0] or users[0]
    prefix = settings.user_prefix or (settings.owner or original) + INFIX
    if not all(user == original or (user.startswith(prefix) and user != prefix) for user in users):
        raise _refused(
            "a user name is neither the original user nor a name with the prefix",
            f"generate names that start with the original one and {INFIX}, or set ORIGINAL_USER and USER_PREFIX",
        )
    return original, prefix
