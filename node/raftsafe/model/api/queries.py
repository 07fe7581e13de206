"""Declares the query parameters of the admin API. They are validated and documented in the same way as bodies."""

from typing import Annotated, ClassVar, Final, Literal

from msgspec import Meta

from raftsafe.model import basic
from raftsafe.model.api.requests import MAX_PREFIX, IfVersion, Request, about
from raftsafe.model.basic import END, LABEL, Count, Positive, documented
from raftsafe.model.errors import Rejected
from raftsafe.sidecar.wire import names

MAX_PAGE: Final = 1000
"""The maximum number of secrets in one response, which is about 0.5 MB of JSON."""
MAX_ONLY: Final = 4096
"""The maximum number of characters in the list of secrets to restore."""

_Namespace = Annotated[str, Meta(pattern=f"^({LABEL})?{END}")]
_Prefix = Annotated[str, documented(maxLength=MAX_PREFIX)]
_Limit = Annotated[int, Meta(ge=1, le=MAX_PAGE)]
_Risks = Annotated[bool, about("Also report the logins that a rotation will break.")]
_DryRun = Annotated[bool, about("Change nothing, and return the response or error that the real request would get.")]


class ReadQuery(Request, frozen=True, kw_only=True):
    consistency: Annotated[
        Literal["linearizable", "local"],
        about(
            "local: read this node's own copy, which needs no quorum. The header Raftsafe-Stale says whether it may be "
            "out of date.",
            hint="omit it for a linearizable read",
        ),
    ] = "linearizable"


class GetQuery(ReadQuery, frozen=True, kw_only=True):
    delivered: Annotated[bool, about("Also count the sidecars on this node that have it.")] = False
    risks: _Risks = False


class HistoryQuery(ReadQuery, frozen=True, kw_only=True):
    compare: Annotated[
        bool,
        about("Also report which fields of each version are still current. Requires permission to read the value."),
    ] = False


class ValueQuery(ReadQuery, frozen=True, kw_only=True):
    version: Annotated[Positive | None, about("A version from the history. Default: the current one.")] = None
    field: Annotated[str | None, documented(maxLength=names.MAX_FIELD), about("Only this field.")] = None


class ListQuery(ReadQuery, frozen=True, kw_only=True):
    namespace: Annotated[
        _Namespace, about("Only this namespace.", hint="a DNS label: lowercase letters, digits and '-'")
    ] = ""
    prefix: Annotated[
        _Prefix, about("Only names with this prefix. With `namespace`, it applies to the part after the slash.")
    ] = ""
    after: Annotated[_Prefix, about("Start after this namespace/name: `next` of the previous page.")] = ""
    limit: Annotated[_Limit, about("The page size.")] = 100
    canary: Annotated[bool, about("Only secrets with a canary that is running or was undone.")] = False
    generated: Annotated[bool, about("Only secrets with fields that the store generates.")] = False
    applier: Annotated[bool, about("Only secrets that have an applier.")] = False
    expiring: Annotated[bool, about("Only secrets with a certificate or window that has ended or ends soon.")] = False
    changed_after: Annotated[Count, about("Only secrets whose last change has a higher log index.")] = 0
    risks: _Risks = False


class QuotaQuery(ReadQuery, frozen=True, kw_only=True):
    namespace: Annotated[
        _Namespace, about("Only this namespace.", hint="a DNS label: lowercase letters, digits and '-'")
    ] = ""
    after: Annotated[_Prefix, about("Start after this namespace: `next` of the previous page.")] = ""


_ONE_OR_NAMESPACE: Final = {
    "wrong": "secret must be namespace/name, and namespace a single namespace",
    "hint": "specify at most one of them",
}


class ExplainQuery(ReadQuery, frozen=True, kw_only=True):
    secret: Annotated[
        basic.Name | None, about("Only this secret. Default: every secret that is granted.", **_ONE_OR_NAMESPACE)
    ] = None
    namespace: Annotated[_Namespace, about("Only secrets of this namespace.", **_ONE_OR_NAMESPACE)] = ""
    limit: Annotated[_Limit, about("At most this many verdicts.")] = 100

    def check(self) -> None:
        if self.secret and self.namespace:
            raise Rejected(_ONE_OR_NAMESPACE["wrong"], hint=_ONE_OR_NAMESPACE["hint"])


class DeleteQuery(Request, frozen=True, kw_only=True):
    if_version: IfVersion = None


class ApplyQuery(Request, frozen=True, kw_only=True):
    dry_run: _DryRun = False
    compare: Annotated[
        bool, about("With `dry_run`: only report `same_fields`. It needs permission to read values, not to write.")
    ] = False

    def check(self) -> None:
        if self.compare and not self.dry_run:
            raise Rejected("compare is only for a dry run", hint="add dry_run=true")


class RestoreQuery(Request, frozen=True, kw_only=True):
    longest: ClassVar[int] = MAX_ONLY
    dry_run: _DryRun = False
    verify_only: Annotated[
        bool,
        about(
            "A dry run that only checks whether the backup can be restored. Its response need not count or list what "
            "would change."
        ),
    ] = False
    replace: Annotated[
        bool, about("Also replace secrets that differ from the backup, and delete those that it does not contain.")
    ] = False
    partial: Annotated[
        bool,
        about(
            "List skipped secrets in the response, and count what an earlier attempt has done since `as_of`. Without "
            "it, a secret that changed in the meantime is `kept`, and a rejected one causes an error response after "
            "all others are restored."
        ),
    ] = False
    only: Annotated[
        str | None, documented(maxLength=MAX_ONLY), about("Only these secrets, for example shop/db,payments/*.")
    ] = None
    as_of: Annotated[
        Count | None, about("From the response of a dry run. Secrets that changed after it are left unchanged.")
    ] = None
    key: Annotated[
        str | None,
        documented(maxLength=MAX_PREFIX, pattern="^safe1[.]"),
        about("The key of another store's backup, encrypted for this store as `safe backup restore` does."),
    ] = None
