"""Recognizes a value that nobody means to store, whatever the secret has now, and words the refusal of a write. Pure.

A store node refuses such a value (node/api/refusals.py). `safe seal` does too, before the value is committed to Git.

The rules have no guesses. A placeholder within other text is usually none of our business, because the application may
fill it in. The same goes for the ciphertexts that applications decrypt, such as those of Jasypt and of Vault's transit.
"""

import codecs
import re
from typing import Final, NamedTuple

import msgspec

from raftsafe.model.errors import Rejected
from raftsafe.sidecar.wire import names

WAY_IN: Final = "use --allow-suspicious (in the API allow_suspicious, in a SafeSecret allowSuspicious)"
UNSET_VARIABLE: Final = "check for a variable that is not set"

_PLACEHOLDER: Final = b"|".join(
    (
        rb"\$\{[A-Za-z_][\w.]*+(?:[:?-][^{}\n]*+)?\}",  # envsubst, Flux and Compose
        rb"\$[A-Z][A-Z0-9]*+(?:_[A-Z0-9]++)++",  # a shell; without an underscore, it could be a password
        rb"\$\([A-Za-z_][\w.-]*+(?: [^()\n]*+)?\)",  # Kustomize, Azure Pipelines and a shell's command
        rb"\$?\{\{[- ]*+[.$A-Za-z_][^{}\n]*+\}\}",  # Helm, Jinja and GitHub Actions
        rb"#\{[A-Za-z_][\w.]*+\}#?",  # Octopus
        rb"<no value>",  # what a Go template prints for a missing key
    )
)
_UNFILLED: Final = re.compile(rb"""["']?(?:%b)["']?""" % _PLACEHOLDER)
_URL_WITH_UNFILLED: Final = re.compile(rb"[\w+:.-]+://[^\s:@/]*+:(?:%b)@\S++" % _PLACEHOLDER)
_VAULT_PLUGIN: Final = rb"<path:[^\s<>#]{1,512}+#[^<>\n]{1,512}+>"
"""Argo CD's Vault plugin fills this in anywhere, and no application does."""
_MAX_LINE_BYTES: Final = 1024
_CIPHERTEXTS: Final = {
    "Ansible Vault": rb"\s*+(?:!vault \|-?\s*+)?\$ANSIBLE_VAULT;\d",
    "`safe seal`": rb"\s*+safe1\.[A-Za-z0-9+/]{64,}+=*+\s*+\Z",
    "git-crypt": rb"\0GITCRYPT\0",
    "age": rb"age-encryption\.org/v1\n|\s*+-----BEGIN AGE ENCRYPTED FILE-----",
    "eyaml": rb"\s*+ENC\[PKCS7,",
}
"""How a value starts, by the tool that has encrypted it."""
_CIPHERTEXT: Final = re.compile(b"|".join(b"(%b)" % start for start in _CIPHERTEXTS.values()))
_SOPS: Final = b"ENC[AES256_GCM,data:"
"""Starts each value that SOPS has encrypted, in all of its file formats."""
_BYTE_ORDER_MARKS: Final = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}


class Mistake(NamedTuple):
    """What is wrong with a write. It never quotes a value."""

    cause: str
    remedy: str


def refusal(name: str, cause: str, remedy: str, subcode: str = "") -> Rejected:
    """Build the error for a write of the secret `name` that `allow_suspicious` would let in."""
    hint = f"nothing was changed; {remedy}; if the write is right as it is, {WAY_IN}"
    return Rejected(f"{name}: {cause}", hint=hint, subcode=subcode)


def describe_field(field: str) -> str:
    return "the value" if field == names.PLAIN_FIELD else f"the field {field}"


def only_white_space(field: str) -> Mistake:
    return Mistake(f"{describe_field(field)} has only white space", UNSET_VARIABLE)


def find_mistake(field: str, value: bytes) -> Mistake | None:
    if value.isspace():
        return only_white_space(field)
    what = describe_field(field)
    if _is_unfilled(value):
        remedy = "run the step that fills it in, such as `envsubst` or `helm template`"
        return Mistake(f"{what} has a placeholder that was not filled in", remedy)
    if tool := _encrypted_by(value):
        return Mistake(f"{what} is still encrypted by {tool}", "write the plaintext")
    if _is_marked_word(value):
        return Mistake(f"{what} starts with a byte-order mark", "save it as UTF-8 without one")
    if field == names.PLAIN_FIELD and _is_whole_secret(value):
        remedy = "give Kubernetes Secrets to `safe apply -f`, a SafeSecret to kubectl, and other JSON to --from-json"
        return Mistake(f"{what} is a whole secret with its metadata", remedy)
    return None


def _is_unfilled(value: bytes) -> bool:
    line = value.strip() if len(value) <= _MAX_LINE_BYTES else b""
    if _UNFILLED.fullmatch(line) or (b"://" in line and _URL_WITH_UNFILLED.fullmatch(line)):
        return True
    return b"<path:" in value and re.search(_VAULT_PLUGIN, value) is not None


def _encrypted_by(value: bytes) -> str:
    if _SOPS in value:
        return "SOPS"
    found = _CIPHERTEXT.match(value)
    return list(_CIPHERTEXTS)[found.lastindex - 1] if found and found.lastindex else ""


def _is_marked_word(value: bytes) -> bool:
    """Return whether it is a password as PowerShell saves it. The reader of a document may expect the mark."""
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if value.startswith(mark) and len(value) <= _MAX_LINE_BYTES:
            line = value.decode(encoding, errors="replace").strip()
            return line.isascii() and line.isprintable() and not line.startswith(("{", "[", "<"))
    return False


class _Item(msgspec.Struct):
    kind: str = ""


class _Printed(msgspec.Struct):
    """The members that identify a manifest, a list of them, and the output of `safe get --reveal --json`."""

    kind: str = ""
    items: tuple[_Item, ...] = ()
    encoding: str = ""
    fields: msgspec.Raw = msgspec.Raw()


def _is_whole_secret(value: bytes) -> bool:
    if b"Secret" not in value and b'"fields"' not in value:
        return False
    try:
        printed = msgspec.json.decode(value, type=_Printed)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        is_one_document = b"\n---" not in value
        is_list = re.search(rb"(?m)^kind: List\r?$", value) is not None
        kind = rb"(?m)^[- ] kind: (?:Safe)?Secret\r?$" if is_list else rb"(?m)^kind: (?:Safe)?Secret\r?$"
        return is_one_document and re.search(kind, value) is not None
    kinds = {item.kind for item in printed.items} if printed.kind == "List" else {printed.kind}
    return bool(kinds & {"Secret", "SafeSecret"}) or (printed.encoding == "base64" and bool(printed.fields))
