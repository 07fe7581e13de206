"""Lists the secrets that have an applier, and describes what they wait for.

While a change waits for it, the secret has `applying`, in which `released` is the version that applications get
meanwhile, or 0 for none.
"""

import contextlib
import itertools
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from raftsafe.client.errors import ClientError
from raftsafe.model import grants
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import APPLIER_CAUSES, APPLIER_OUTSIDE_WINDOW, Secret
from raftsafe.model.api.answers_changes import InProgress
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_PAGES: Final = 20
LATE_AFTER_MS: Final = 30_000
"""How long a change may wait before it is reported even without a cause."""
VERIFY_CAUSES: Final = ("not_notified", "unhealthy")
"""The causes that mean that an applier's pod has the version, but its verify has not passed."""
_ADD_OVERLAP: Final = "`safe patch NAME --generate FIELD=PATTERN --overlap DURATION` adds one, and keeps the value"


def list_secrets(client: Client, namespace: str = "") -> list[Secret]:
    """List the secrets that have an applier and are not deleted, from one node's local state. Raises ClientError."""
    query = queries.ListQuery(namespace=namespace, applier=True, consistency="local", limit=queries.MAX_PAGE)
    pages = list(itertools.islice(client.pages(query), MAX_PAGES))
    return [secret for page in pages for secret in page.data.secrets if not secret.deleted]


def list_with_waits(client: Client, count: int, namespace: str = "") -> list[Secret]:
    """Like `list_secrets`, but get the first `count` late ones singly, because a list lacks `keeps_login`."""
    secrets = {secret.name: secret for secret in list_secrets(client, namespace)}
    now_ms = int(time.time() * 1000)
    for name in [name for name, secret in secrets.items() if is_late(secret, now_ms)][:count]:
        with contextlib.suppress(ClientError):  # the user may only list, or it has been purged
            secrets[name] = client.get(routes.GET_SECRET, name, queries.GetQuery(consistency="local")).data
    return list(secrets.values())


def is_granted(secret: Secret) -> bool:
    """Return whether the secret is granted to its applier."""
    return grants.cover(secret.grants, str(secret.applier))


def is_late(secret: Secret, now_ms: int) -> bool:
    """Return whether a change waits for the applier for a known cause, or for unusually long."""
    if not secret.applying:
        return False
    return bool(secret.applying.cause) or now_ms - secret.applying.since_ms > LATE_AFTER_MS


def is_outside_window(secret: Secret) -> bool:
    """Return whether the newest version is not valid yet, or has expired."""
    return not secret.is_within_window(int(time.time() * 1000))


def describe_risks(name: str, report: InProgress) -> Iterator[str]:
    """Describe which logins a change can end too early, or leaves valid for longer than it seems."""
    if report.replaces_unknown_logins:
        yield (
            f"the applier of {name} ends all logins that its version lacks, such as those from a lost store, or older "
            "ones that a pod read at startup"
        )
    if report.without_overlap:
        yield (
            f"{name}: {', '.join(report.without_overlap)} has no overlap, because the store does not generate it; "
            "logins that need the old value fail once the applier has made the change"
        )
    elif report.logins_may_fail and report.applier == "waiting":
        yield f"{name} changes without overlap: logins with a replaced value fail once the applier has made the change"
    elif report.logins_may_fail:
        yield f"no applier has confirmed the newest version of {name}, or applies later ones, so logins may be rejected"
    if report.undo_without_overlap:
        yield (
            f"if the canary of {name} is undone, its pods lose their login until they have loaded the settled version, "
            "which has no overlap for it"
        )
    if report.outside_window:
        yield (
            f"{name} is outside its validity window, so pods lose it, and the applier ends no old value; to change "
            f"that: safe patch {name} --not-before never --expires never"
        )
    if report.valid_from_ms:
        yield (
            f"the new value of {name} is not valid before {output.when(report.valid_from_ms)}; to release it now: "
            f"safe patch {name} --not-before never"
        )
    if report.outlasts_expiry:
        yield (
            f"the replaced value of {name} stays valid until its overlap ends, even after its expiry; to end it: "
            f"safe rotate {name} --now"
        )


def describe_wait(secret: Secret) -> str:
    """Describe what waits for the applier, and why. Return "" if nothing does."""
    if not (waiting := secret.applying):
        return ""
    cause = APPLIER_CAUSES.get(waiting.cause, waiting.cause)
    if is_outside_window(secret):
        cause = APPLIER_OUTSIDE_WINDOW
    applier = f"the applier {secret.applier}" + (f", which {cause}" if cause else "")
    if waiting.released == secret.version:
        return f"an old value may still be live: version {secret.version} is not confirmed by {applier}"
    # The applier makes a change before the store learns of it, and one pod of several is enough for that.
    risk = "" if waiting.keeps_login else ", whose login may still work or may have ended"
    kept = f"keep version {waiting.released}{risk}"
    meanwhile = kept if waiting.released else "get nothing yet"
    if waiting.tried:
        meanwhile += f", but pods that got version {waiting.tried} or an earlier one in a canary keep that"
    canary = secret.canary
    if canary and canary.state == "running" and 0 < waiting.released < canary.before:
        meanwhile += f"; version {canary.before} must be confirmed first, or replaced by a write without a canary"
    if not secret.overlap and waiting.cause in VERIFY_CAUSES and not is_outside_window(secret):
        meanwhile += f"; the applier may need the fields of an overlap; {_ADD_OVERLAP}"
    return f"version {secret.version} waits for {applier}; applications {meanwhile}"
