"""Asks the store which logins a rotation will break, and describes them for commands, Events and doctor."""

import itertools
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from raftsafe.client.appliers import MAX_PAGES
from raftsafe.model.api import queries
from raftsafe.model.api.answers import LoginRisks
from raftsafe.model.rotation_warnings import Conflict

if TYPE_CHECKING:
    from raftsafe.client.http import Client

_FIELD_REMEDY: Final = "build the text in the pod with `raftsafe.io/render` or in the application, and remove the field"
_MAX_NAMED: Final = 5


def list_risks(client: Client, namespace: str = "") -> dict[str, LoginRisks]:
    """Return the risks of each secret whose rotation ends logins. Raises ClientError."""
    query = queries.ListQuery(namespace=namespace, applier=True, risks=True, consistency="local")
    pages = itertools.islice(client.pages(query), MAX_PAGES * queries.MAX_PAGE // query.limit)
    return {secret.name: secret.risks for page in pages for secret in page.data.secrets if secret.risks}


def describe(name: str, risks: LoginRisks) -> Iterator[Conflict]:
    """Describe the risks of a secret."""
    if risks.fields:
        problem = f"a rotation of {name} ends the login in fields that contain its password: {_few(risks.fields)}"
        yield Conflict(problem, _FIELD_REMEDY)
    if suspected := [field for field in risks.suspected_fields if field not in (risks.fields or ())]:
        yield _describe_suspected(name, _few(suspected), is_compared=risks.fields is not None)


def _describe_suspected(name: str, fields: str, *, is_compared: bool) -> Conflict:
    """Even after a comparison, such a field can have a password that has left the history, and it raises the alert."""
    otherwise = "otherwise move it to another secret, because Events and the alert compare only lengths"
    if is_compared:
        problem = f"fields of {name} have a password that differs from the one that rotates, but is as long: {fields}"
        return Conflict(problem, f"if it is a retired one, {_FIELD_REMEDY}; {otherwise}")
    problem = f"a rotation of {name} may end the login in fields that have a password as long as its password: {fields}"
    return Conflict(problem, f"if it is the same, {_FIELD_REMEDY}; {otherwise}")


def _few(names: Sequence[str]) -> str:
    shown = names[:_MAX_NAMED]
    more = len(names) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")
