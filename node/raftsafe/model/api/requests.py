"""Declares the request bodies of the admin API, and what they share with queries (model/api/queries.py).

The node validates requests against these types (node/api/decoding.py), and the OpenAPI document describes them,
including their docstrings. Defaults are omitted when a request is encoded, because an older node rejects unknown keys.
"""

from collections.abc import Mapping
from typing import Annotated, ClassVar, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from raftsafe.model import basic, blank
from raftsafe.model.attributes import KEPT, WINDOW_KEPT, Attributes, merge
from raftsafe.model.basic import END, LABEL, MAX_BATCH, MAX_WHY, Count, Positive, documented, limits_of
from raftsafe.model.errors import Rejected
from raftsafe.model.quota import Limit
from raftsafe.sidecar.wire import names

# Starts a message about one secret of a batch. `safe` replaces it and the number with the name.
NUMBERED: Final = "secret number"

MAX_BODY_BYTES: Final = 2 << 20
"""1 MiB of values is 1.4 MiB in base64, and the rest leaves room for names, grants and whitespace."""
MAX_PREFIX: Final = 320
"""The maximum number of characters in a name or a prefix. The longest namespace/name has 317."""


def about(description: str = "", **wording: str) -> Meta:
    """Return an annotation with a value's OpenAPI description, and the wording of its validation errors.

    - `hint` says what to do.
    - `wrong` replaces the message for an invalid value, and `missing` the one for a missing key. `wrong` can contain
      {key}, {number} for the position in a list or object, and {name} for the name in an object.
    - `too_many` and `too_many_hint` are for a list or object that is too long, which is rejected as too_large.
    - `within` is the prefix of every message about a nested object.
    """
    return Meta(description=description or None, extra=wording)


class Request(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base class of all bodies and queries."""

    longest: ClassVar[int] = MAX_PREFIX
    """The maximum number of characters in each query parameter."""

    def check(self) -> None:
        """Raise Rejected if values that are valid by themselves conflict. The node calls this after decoding."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"  # it may hold secret values


class Nothing(Request, frozen=True):
    """No body, or no query."""


class Ignored(Request, frozen=True):
    """A query that is not read."""


_FieldName = Annotated[
    basic.FieldName,
    about(
        wrong="the name of field number {number} is invalid",
        hint="1 to 253 letters, digits, '.', '_' and '-'; not '.' alone, and not starting with '..'",
    ),
]
_Value = Annotated[
    bytes,
    documented(pattern="^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"),
    about(
        wrong="{key}.{name} is not base64",
        hint='use the standard alphabet (A-Z a-z 0-9 + /) with = padding and no line breaks; an empty value is ""',
    ),
]
_SealedValue = Annotated[str, about(wrong="{key}.{name} is not a string", hint="create it with `safe seal`")]
_NO_FIELDS: Final = "fields is missing or is not an object with at least one field"
_NO_SECRETS: Final = "secrets is missing or is not a list with at least one entry"
_BAD_NAME: Final = "the name is invalid"
_EXAMPLE_FIELDS: Final = 'for example, {"fields": {"value": "<base64>"}}'
_COUNT: Final = Meta(min_length=1, max_length=names.MAX_FIELDS)
_FIELDS: Final = about(
    wrong=_NO_FIELDS,
    hint=_EXAMPLE_FIELDS,
    too_many=f"fields has more than {names.MAX_FIELDS} fields",
    too_many_hint="use several secrets",
)
Values = Annotated[dict[_FieldName, _Value], _COUNT, _FIELDS]
_GRANTS_HINT: Final = 'for example, ["payments/api"]'
_Grant = Annotated[
    str, Meta(max_length=MAX_PREFIX), about(wrong="{key}: entry number {number} is not a string", hint=_GRANTS_HINT)
]
_Grants = Annotated[tuple[_Grant, ...], limits_of("Grants"), about(hint=_GRANTS_HINT)]
"""See `check_grants`. The store limits their number."""
_NewGrants = Annotated[_Grants | None, about("Replaces the grants. If omitted or null, they are unchanged.")]
IfVersion = Annotated[Positive | None, about("Only if this is the current version.")]
_Canary = Annotated[
    bool,
    about(
        "Deliver the new version to one pod of each workload, then to all, and roll back if a pod is unhealthy. A "
        "new secret is delivered to all pods at once.",
        hint="true: one pod of each workload gets it first, then all",
    ),
]
_NoCanary = Annotated[
    bool,
    about(
        "Deliver the new version to all pods at once, even if the secret requires a canary.",
        hint="true: no pod tries it first",
    ),
]
MAX_UNCHECKED: Final = 64
_Workload = Annotated[str, Meta(max_length=400, pattern=f"^[!-~]+{END}")]
_Unchecked = Annotated[
    tuple[_Workload, ...],
    Meta(max_length=MAX_UNCHECKED),
    about("With `resume`: namespace/Kind/name of the workloads that your check has left out. The outcome names them."),
]
_Pause = Annotated[
    bool,
    about(
        "With `canary`: at most one pod of each workload gets the new version, until the canary is resumed.",
        hint="true: the canary waits for `safe rollout resume`",
    ),
]
_BlankFields = Annotated[
    tuple[_FieldName, ...],
    Meta(max_length=names.MAX_FIELDS),
    about(
        "Fields that the input left empty or null, perhaps by mistake. The request is refused if one of them would "
        "replace a different value that is not empty.",
        hint='for example, ["password"]',
    ),
]
_AllowSuspicious = Annotated[
    bool,
    about(
        "Store the values even if they look unusable, such as a placeholder, ciphertext, a certificate without its "
        "key, or an empty value in place of a stored one.",
        hint="true: the values are right as they are",
    ),
]


def check_grants(grants: tuple[str, ...] | None) -> None:
    """Raise Rejected for a malformed grant.

    The handlers of `Put` and `Grants` call this only after recording the well-formed grants for the audit log.
    """
    for number, grant in enumerate(grants or (), start=1):
        if not basic.is_grant(grant):
            hint = "namespace/serviceaccount, each part a Kubernetes name or * alone"
            raise Rejected(f"grant number {number} is invalid", hint=hint)


def _check_size_and_attributes(
    fields: Mapping[str, bytes | None], attributes: Attributes, omitted: Attributes = KEPT
) -> None:
    """Raise Rejected if the values are too large, or the attributes conflict.

    `omitted` supplies the attributes that the request does not give. With KEPT they are unknown, as in a patch. With
    WINDOW_KEPT the rotation settings are cleared, so a request cannot give a schedule without a pattern.
    """
    if sum(map(len, filter(None, fields.values()))) > names.MAX_SECRET_BYTES:
        raise Rejected(
            f"the values exceed {names.MAX_SECRET_BYTES} bytes in total",
            code="too_large",
            hint="a secret is for keys and credentials; encrypt larger data with a key from the store and keep it "
            "elsewhere",
        )
    if attributes.given():
        merge(omitted, attributes)


def _check_pause(body: Put | Patch | Declared) -> None:
    if body.pause and not body.canary:
        raise Rejected("only a canary can be paused", hint="set canary to true too")


def _check_no_canary(body: Put | Patch) -> None:
    if body.no_canary and body.canary:
        raise Rejected("canary and no_canary are both set", hint="specify only one of them")


def _lacks_canary(body: Put | Patch | Declared, stored: Attributes, verified: bool) -> bool:
    """`canary: false` is no way out, because generated clients send their defaults."""
    return body.over(stored).requires_canary(verified=verified) and not body.canary


def _check_complete_fields(fields: Mapping[str, object], attributes: Attributes) -> None:
    """Validate a request that gives all fields of a secret: it needs at least one, and none can also have a pattern."""
    if not fields and not attributes.generate:
        raise Rejected(_NO_FIELDS, hint=_EXAMPLE_FIELDS)
    if attributes.generate and (both := sorted(fields.keys() & attributes.generate.keys())):
        raise Rejected(f"the field {both[0]} has both a value and a pattern", hint="specify only one of them")


class Put(Request, Attributes, frozen=True, kw_only=True):
    """A new version of a secret. Workloads get it only from `not_before_ms` until `expires_ms`, which must not be in
    the past. It has only the fields that are given, and those in `generate`, for which the store draws new values.
    Omitted attributes are unchanged, and null clears one."""

    fields: Annotated[
        Values,
        about(
            f"Field name -> value in base64; at most {names.MAX_SECRET_BYTES} bytes of values in total. A plain value "
            f"is the single field `{names.PLAIN_FIELD}`. Required without `generate`.",
        ),
    ] = {}
    grants: _NewGrants = None
    if_version: Annotated[Count | None, about("Only if this is the current version; 0: only if there is none.")] = None
    keep_window: Annotated[
        bool,
        about(
            "If a version waits for its canary or applier, take omitted bounds of the validity window from that one, "
            "and not from the version that pods have.",
            hint="true: an omitted bound is that of the newest version",
        ),
    ] = False
    keep_fields: Annotated[bool, about("Refuse the request if it would remove a field.")] = False
    canary: _Canary = False
    blank_fields: _BlankFields = ()
    pause: _Pause = False
    no_canary: _NoCanary = False
    allow_suspicious: _AllowSuspicious = False

    def check(self) -> None:
        _check_pause(self)
        _check_no_canary(self)
        blank.validate(self.blank_fields, self.fields)
        _check_complete_fields(self.fields, self)
        _check_size_and_attributes(self.fields, self, WINDOW_KEPT)

    def lacks_canary(self, stored: Attributes, *, verified: bool = False) -> bool:
        """Return whether a secret with these attributes requires a canary that this write does not ask for."""
        return _lacks_canary(self, stored, verified) and not self.no_canary


class Patch(Request, Attributes, frozen=True, kw_only=True):
    """A change of single fields or attributes. What is omitted is unchanged, and what is null is removed. The
    store draws values for those fields in `generate` that the secret lacks."""

    fields: Annotated[
        dict[_FieldName, _Value | None],
        _COUNT,
        _FIELDS,
        about("Field name -> its new value in base64, or null to remove it."),
    ] = {}
    if_version: IfVersion = None
    promote: Annotated[bool, about("End the canary now: all pods get its version. Nothing else may change.")] = False
    blank_fields: _BlankFields = ()
    canary: _Canary = False
    pause: _Pause = False
    resume: Annotated[bool, about("Let a paused canary continue. Nothing else may change.")] = False
    unchecked: _Unchecked = ()
    no_canary: _NoCanary = False
    allow_suspicious: _AllowSuspicious = False

    def check(self) -> None:
        _check_pause(self)
        _check_no_canary(self)
        blank.validate(self.blank_fields, self.fields)
        _check_size_and_attributes(self.fields, self)
        if self.canary and not self.fields:
            raise Rejected("a canary needs a field to set or remove", hint="change settings alone without a canary")
        changes = bool(self.fields or self.given())
        if changes and self.promote:
            raise Rejected("promote cannot be combined with other changes", hint="send two requests")
        if self.resume and (changes or self.promote):
            raise Rejected("resume cannot be combined with other changes", hint="send two requests")
        if self.unchecked and not self.resume:
            raise Rejected("only a resume can name unchecked workloads", hint="set resume to true too")
        if not (changes or self.promote or self.resume):
            raise Rejected("there is nothing to change", hint='for example, {"fields": {"password": "<base64>"}}')

    def lacks_canary(self, stored: Attributes, *, verified: bool = False) -> bool:
        """Return whether a secret with these attributes requires a canary that this write does not ask for."""
        return _lacks_canary(self, stored, verified) and bool(self.fields) and not self.no_canary


class Declared(Request, Attributes, frozen=True, kw_only=True):
    """The desired state of a secret, with either `fields` or `sealed`. An omitted bound of the validity period is
    unchanged, and null clears it. The store draws values for those fields in `generate` that the secret lacks."""

    name: Annotated[
        basic.Name,
        about(wrong=_BAD_NAME, missing=_BAD_NAME, hint="namespace/name in lowercase, for example payments/db"),
    ]
    fields: Annotated[Values, about("All its fields: name -> value in base64.")] = {}
    sealed: Annotated[
        dict[_FieldName, _SealedValue],
        _COUNT,
        _FIELDS,
        about("All its fields: name -> the output of `safe seal` for this secret and field."),
    ] = {}
    imported: Annotated[
        bool,
        about("The fields are a copy of a Kubernetes Secret. Refuse it if it would revert a change that is no import."),
    ] = False
    grants: _NewGrants = None
    canary: _Canary = False
    blank_fields: _BlankFields = ()
    pause: _Pause = False
    allow_suspicious: _AllowSuspicious = False

    def check(self) -> None:
        _check_pause(self)
        blank.validate(self.blank_fields, self.fields)
        if self.fields and self.sealed:
            raise Rejected("fields and sealed are both set", hint="specify only one of them")
        _check_complete_fields(self.fields or self.sealed, self)
        _check_size_and_attributes(self.fields, self, WINDOW_KEPT)
        check_grants(self.grants)

    def lacks_canary(self, stored: Attributes, *, verified: bool = False) -> bool:
        """Return whether a secret with these attributes requires a canary that this write does not ask for."""
        return _lacks_canary(self, stored, verified)


class Apply(Request, frozen=True, kw_only=True):
    """Several secrets in their desired state."""

    secrets: Annotated[
        tuple[Annotated[Declared, about(within=NUMBERED + " {number}")], ...],
        Meta(min_length=1, max_length=MAX_BATCH),
        about(
            wrong=_NO_SECRETS,
            missing=_NO_SECRETS,
            hint='{"secrets": [{"name": "a/b", ...}]}',
            too_many=f"there are more than {MAX_BATCH} secrets",
            too_many_hint="split it into several requests",
        ),
    ]

    def check(self) -> None:
        seen: set[str] = set()
        for number, secret in enumerate(self.secrets, start=1):
            if secret.name in seen:
                hint = "each name may appear only once"
                raise Rejected(f"{NUMBERED} {number} has the same name as an earlier one", hint=hint)
            seen.add(secret.name)


class Rollback(Request, frozen=True, kw_only=True):
    """The older version to bring back."""

    to: Annotated[
        Positive | None,
        about(
            "A version from the history. Default: the newest older one that all pods have had.",
            hint="the older version to restore; the history lists the available ones",
        ),
    ] = None
    if_version: IfVersion = None
    with_grants: Annotated[
        bool,
        about(
            "Also restore the grants and attributes that it had when a backup restore replaced it.",
            hint="true also restores what a backup restore replaced",
        ),
    ] = False


_BAD_WHY: Final = f"why is longer than {MAX_WHY} characters or contains control characters"
_WHY_HINT: Final = 'write one line, for example {"why": "the orders stopped"}, or send no body'


class Undo(Request, frozen=True, kw_only=True):
    """The reason for undoing a canary."""

    why: Annotated[basic.Why, about(wrong=_BAD_WHY, hint=_WHY_HINT)] = ""
    if_version: IfVersion = None

    def check(self) -> None:
        if any("\ud800" <= character <= "\udfff" for character in self.why):  # JSON allows them, UTF-8 does not
            raise Rejected(_BAD_WHY, hint=_WHY_HINT)


class Rotate(Request, frozen=True, kw_only=True):
    """How to rotate. Without either option, a rotation starts as it would by the schedule."""

    force: Annotated[bool, about("Stop waiting for the applier, or for the pods that block the current step.")] = False
    now: Annotated[bool, about("Replace the next, current and previous values at once, without a canary.")] = False

    def check(self) -> None:
        if self.force and self.now:
            raise Rejected("force and now are both set", hint="specify only one of them")


class Grants(Request, frozen=True, kw_only=True):
    """Grants to add and grants to remove. At least one is required, and none may be in both lists."""

    add: _Grants = ()
    remove: _Grants = ()

    def check(self) -> None:
        if not self.add and not self.remove:
            raise Rejected("add and remove are both empty", hint='for example, {"add": ["payments/api"]}')
        if set(self.add) & set(self.remove):
            raise Rejected("a grant is in both add and remove", hint="list it in only one of them")


class Size(Request, frozen=True, kw_only=True):
    """The desired number of members."""

    size: Annotated[Positive, documented(maximum=9), about(hint='for example, {"size": 5}')]


_NewLimit = Annotated[
    Limit | UnsetType | None,
    about(
        "A number, or `unlimited`. null removes the limit, so that the default applies. Omitted: unchanged.",
        wrong='{key} is not an integer, "unlimited" or null',
        hint='for example, {"namespace": "shop", "secrets": 500}',
    ),
]


class QuotaChange(Request, frozen=True, kw_only=True):
    """New limits for one namespace."""

    namespace: Annotated[
        str,
        Meta(pattern=rf"^({LABEL}|\*){END}"),
        about("* means the default.", wrong="namespace is invalid", hint="a DNS label, or *"),
    ]
    secrets: _NewLimit = UNSET
    bytes: _NewLimit = UNSET

    def check(self) -> None:
        if self.secrets is UNSET and self.bytes is UNSET:
            raise Rejected("there is nothing to change", hint="send secrets, bytes or both")


_FROM_SURVIVOR: Final = about(
    "As in the response of GET /v1/recovery.",
    missing="member or index is missing",
    hint="both are in the response of GET /v1/recovery",
)
_GONE: Final = {"wrong": "gone is not a list of strings", "hint": 'node names, for example ["safe-0"]'}


class Recover(Request, frozen=True, kw_only=True):
    """The node to recover the store from, and where its log ends."""

    member: Annotated[str, _FROM_SURVIVOR]
    index: Annotated[Count, _FROM_SURVIVOR]
    gone: Annotated[
        tuple[Annotated[str, about(**_GONE)], ...], about("Nodes whose disks are known to be lost.", **_GONE)
    ] = ()


_KEY_CHANGE: Final = about(hint='for example, {"key": "root", "action": "rotate"}')


class KeyChange(Request, frozen=True, kw_only=True):
    """`rotate` brings in a new key of this kind, and `retire` removes the old ones."""

    key: Annotated[basic.KeyKind, _KEY_CHANGE]
    action: Annotated[Literal["rotate", "retire"], _KEY_CHANGE]


class KmsChange(Request, frozen=True, kw_only=True):
    """Whether the identity is to be stored encrypted by the KMS."""

    enabled: Annotated[bool, about(hint='send {"enabled": true} or {"enabled": false}')]
