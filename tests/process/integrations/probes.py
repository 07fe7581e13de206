"""An application with a database of its own, whose login is rotated or left alone. Probes treat both alike."""

import contextlib
import itertools
from collections.abc import Callable, Iterator

from ...waiting import poll
from .applier_process import Applier, Login
from .programs import until
from .tenants import Tenant

Probe = Callable[["Subject"], object]


def once_admitted(connect, refusal: type[Exception]):
    """Return a connection. Under a limit, the server still counts one for a moment after it was closed."""

    def attempt():
        with contextlib.suppress(refusal):
            return connect()

    return until(attempt)


class Probes(dict[Probe, str]):
    """Each probe, with the row of the manual's table that covers a difference in its result, or ""."""

    def add(self, row: str = "") -> Callable[[Probe], Probe]:
        def register(probe: Probe) -> Probe:
            self[probe] = row
            return probe

        return register


class Subject:
    """`{app}`, `{login}`, `{applier}` and `{db}` in a statement stand for its names."""

    def __init__(self, tenant: Tenant, applier: Applier | None) -> None:
        self.tenant, self.database, self.applier = tenant, tenant.database, applier
        self.login, self.name = tenant.original, f"db_{tenant.own_user}"
        self._letters = map(str, itertools.count())

    def fill(self, text: str) -> str:
        quoted = '"{}"' if self.database.example == "postgresql" else "`{}`"
        users = {"app": self.tenant.user, "login": self.login[0], "applier": self.tenant.own_user}
        return text.format(db=self.name, **{word: quoted.format(user) for word, user in users.items()})

    def run(self, *statements: str, login: Login | None = None, **options: object) -> object:
        """Run statements as the application."""
        return self.database.execute(login or self.login, *map(self.fill, statements), **{"name": self.name, **options})

    def must(self, *statements: str) -> None:
        assert isinstance(result := self.run(*statements), list), (statements, result)

    def is_admitted_soon(self) -> bool:
        """The connection with which the applier has tried the login may still count."""
        return poll(self.works, seconds=2, pause=0.2)

    def works(self, **options: object) -> bool:
        return self.run("SELECT 1", **options) == [(1,)]

    def admin(self, *statements: str) -> object:
        return self.database.execute(None, *map(self.fill, statements), name=self.name)

    def check(self) -> None:
        """Let a minute pass."""
        if self.applier:
            self.applier.call()

    def change(self, *statements: str) -> None:
        self.admin(*statements)
        self.check()

    @contextlib.contextmanager
    def overlap(self) -> Iterator[Login]:
        """Rotate, and yield the old login while it is still valid."""
        old = self.login
        if self.applier:
            self.login = self.tenant.login(next(self._letters))
            self.tenant.apply(self.applier, old, self.login, self.login)
        yield old
        if self.applier:
            self.tenant.apply(self.applier, self.login)

    def rotate(self) -> None:
        with self.overlap():
            pass
