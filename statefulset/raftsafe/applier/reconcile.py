"""Makes one server accept exactly the logins in a secret. The steps are the same for every kind of server.

The server gets only hashes of new passwords, so its password policy cannot check them.
"""

import time
from collections.abc import Generator, Iterator, Mapping, Set
from typing import Protocol, runtime_checkable

from raftsafe.applier.errors import Code, NoRoomError, NotAppliedError, WrongPasswordError
from raftsafe.applier.plan import History, Survey, contest
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings


class Server(Protocol):
    """The applier's session on a server. Each method raises NotAppliedError, and no error of the driver."""

    def key(self, login: Login) -> str:
        """Return what identifies the login in a Survey."""

    def survey(self) -> Survey:
        """Read the managed logins, including the original one."""

    def log_in(self, login: Login) -> None:
        """Log in as an application does. Raises WrongPasswordError if that is why it fails."""

    def is_complete(self, login: Login) -> bool:
        """Return whether the survey found the login active, with no step of `enable` left to do."""

    def prove_rights(self) -> None:
        """Prove that a whole rotation is possible, and only then leave the marker."""

    def enable(self, login: Login) -> None: ...

    def retire(self, key: str) -> None: ...

    def tidy(self, unwanted: Set[str]) -> None:
        """Finish the changes. `unwanted` are the logins that are now retired. If all is done, write nothing."""


@runtime_checkable
class _CopiesOriginal(Protocol):
    """A server on which each login is a copy of the original user."""

    def follow_original(self) -> Iterator[str]:
        """Bring the copies up to date, and yield a line for the log after each change."""


def reconcile(server: Server, secret: Secret, settings: Settings, history: History) -> Iterator[str]:
    """Yield a line for the log after each change. If nothing is wrong, the server gets no write."""
    survey = server.survey()
    logins = {server.key(login): login for login in secret.logins}
    wanted = {key: login for key, login in logins.items() if key not in survey.deferred}
    kept = {secret.original} if settings.keep_original else set()
    unwanted = survey.active - wanted.keys() - kept
    yield from (f"warning: {warning}" for warning in history.new_warnings(frozenset(survey.warnings)))
    if not survey.is_taken_over(wanted.keys(), secret.original):
        if not history.was_reset(survey):
            _check_takeover(server, secret, survey, unwanted)
        server.prove_rights()
        yield "ready to rotate: the applier's rights are proven"
    try:
        history.admit(logins.keys(), survey, secret.original)
    except NotAppliedError:
        yield from _restore(server, wanted, history.to_restore(survey))
        raise
    is_repair = history.is_repair(wanted.keys())
    unfollowed = yield from _follow_original(server)
    for _ in _enable(server, [login for key, login in wanted.items() if key not in kept], may_try=not survey.lock):
        yield "repaired: the server had lost a login" if is_repair else "enabled a login"
    if server.key(secret.logins[0]) in kept:
        server.log_in(secret.logins[0])
    contested = history.contested(unwanted, time.monotonic())
    yield from _retire(server, unwanted - contested, history, is_repair=is_repair)
    server.tidy((unwanted | survey.disabled) - wanted.keys() - kept - contested)
    if contested:
        raise contest()
    history.record_applied(frozenset(wanted))
    if failure := unfollowed or survey.lock or (NoRoomError() if survey.deferred else None):
        raise failure


def _follow_original(server: Server) -> Generator[str, None, NotAppliedError | None]:
    """Return the failure instead of raising it, so that it keeps no old login valid."""
    try:
        yield from server.follow_original() if isinstance(server, _CopiesOriginal) else ()
    except NotAppliedError as error:
        return error
    return None


def _restore(server: Server, wanted: Mapping[str, Login], keys: Set[str]) -> Iterator[str]:
    """Bring back the logins that applications may have, and add no other."""
    for key, login in wanted.items():
        if key in keys and not server.is_complete(login):
            server.enable(login)
            yield "repaired: the server had lost a login"


def _enable(server: Server, logins: list[Login], *, may_try: bool) -> Iterator[Login]:
    """Yield each login that had to be enabled. Missing ones come first, because that renews an expired user."""
    missing = [login for login in logins if not server.is_complete(login)]
    for login in missing:
        server.enable(login)
        yield login
    for login in logins if may_try else ():
        if login in missing:
            server.log_in(login)
        elif not _has_password(server, login):
            server.enable(login)
            yield login
            server.log_in(login)


def _has_password(server: Server, login: Login) -> bool:
    """Find out by logging in. Setting a password again would change its salt, which breaks PgBouncer's clients."""
    try:
        server.log_in(login)
    except WrongPasswordError:
        return False
    return True


def _retire(server: Server, keys: Set[str], history: History, *, is_repair: bool) -> Iterator[str]:
    """Try each login, so that one that cannot be retired keeps no other valid."""
    failures = []
    for key in sorted(keys):
        try:
            server.retire(key)
        except NotAppliedError as error:
            failures.append(error)
            continue
        if is_repair:
            history.record_repair(key, time.monotonic())
        yield "repaired: the server had regained a retired login" if is_repair else "retired a login"
    if failures:
        raise failures[0]


def _check_takeover(server: Server, secret: Secret, survey: Survey, unwanted: Set[str]) -> None:
    """Raise unless the secret is what the application logs in with, so that a rotation gives it a successor."""
    if unwanted and secret.original not in unwanted and not survey.keeps_user:
        cause = "a user that no applier has created has a name with the prefix, and nothing was changed"
        raise NotAppliedError(Code.TAKEOVER, cause, "rename or drop it, or choose another USER_PREFIX")
    if unwanted:
        raise NotAppliedError(
            Code.TAKEOVER,
            "the server accepts an original login that the secret's generated fields do not hold, so the application "
            "would get no successor, and nothing was changed",
            "generate the fields that the application reads, with the existing login as their values; if the server "
            'was reset or restored, see "A server that was reset" in docs/reference/appliers.md',
        )
    # A Redis user without any password is a new one.
    originals = [login for login in secret.logins if login.user == secret.original]
    if not originals or (survey.keeps_user and not survey.active):
        return
    works = (login for login in originals if server.key(login) in survey.active and _has_password(server, login))
    if (original := next(works, None)) is None:
        cause = "the server refuses the original login as the secret holds it, and nothing was changed"
        raise NotAppliedError(Code.TAKEOVER, cause, "write the password that the application uses to the secret")
    if copies := secret.copies_of(original, user_changes=not survey.keeps_user):
        raise NotAppliedError(
            Code.TAKEOVER,
            f"{', '.join(copies)} would keep the original login after a rotation, so nothing was changed",
            "make the application use the generated fields, and remove each copy with `safe patch --remove FIELD`",
        )
