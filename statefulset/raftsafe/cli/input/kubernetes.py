"""Converts Kubernetes Secrets, as `kubectl get secrets -o yaml` prints them, into declarations for `safe apply`.

Other kinds of object, and Secrets that belong to the cluster, are skipped with a note. Annotations are never copied,
because the one from `kubectl apply` contains the values.
"""

import base64
import dataclasses
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from raftsafe.cli.input import files, tree
from raftsafe.client.errors import usage
from raftsafe.kube.secret_writers import writer_of
from raftsafe.model.kube import kube_paths
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output, yaml_reader

_LIST_KEYS: Final = ("apiVersion", "kind", "metadata", "items")
_SECRET_KEYS: Final = ("apiVersion", "kind", "metadata", "type", "immutable", "data", "stringData")
_METADATA_KEYS: Final = (
    "name", "namespace", "generateName", "labels", "annotations", "uid", "resourceVersion", "generation", "selfLink",
    "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "ownerReferences", "finalizers",
    "managedFields", "clusterName",
)  # fmt: skip
MAX_NAMED: Final = 5
"""The number of Secrets or fields that are reported."""
_SKIPPED_TYPES: Final = {
    "kubernetes.io/service-account-token": "a service account token, which the cluster creates itself",
    "helm.sh/release.v1": "a Helm release, which Helm reads from there",
}
"""The types of Secret that are skipped, with the reasons."""
_TYPICAL_KEYS: Final = {
    "kubernetes.io/tls": {"tls.crt", "tls.key"},
    "kubernetes.io/dockerconfigjson": {".dockerconfigjson"},
}
"""The keys that Kubernetes requires in a Secret of each type."""
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9.:-]{0,252}(?<![.:-])")
"""The kinds and names that are printed. Anything else may be a misplaced value."""
_HINTS: Final = {
    "SafeSecret": "apply a SafeSecret to the cluster: kubectl apply -f FILE",
    "SealedSecret": "its controller has created a Secret from it: kubectl get secret NAME -o yaml | safe apply -f -",
}


def is_object(document: Mapping[str, Any]) -> bool:
    """Return whether a document is a Kubernetes object, and not in our own format."""
    return "kind" in document or "apiVersion" in document


def is_other_kind(document: Any) -> bool:
    """Return whether it is certainly neither a Secret nor a list. An operator's own kind may be called Secret too."""
    kind = _given(document, "kind") if isinstance(document, dict) else None
    if not isinstance(kind, str) or not _NAME.fullmatch(kind) or _is_list(document):
        return False
    group = str(document.get("apiVersion")).rpartition("/")[0]
    return "." in group or kind.lower() not in ("secret", "secrets")


@dataclasses.dataclass
class Objects:
    secrets: list[Mapping[str, Any]] = dataclasses.field(default_factory=list, repr=False)
    others: list[str] = dataclasses.field(default_factory=list)
    """The kind and the name of each."""
    hint: str = ""
    """What to do if there are only others."""


def objects_in(documents: Iterable[Mapping[str, Any]]) -> Objects:
    """Sort the objects, and the items of lists, by their kind. Raises ClientError (usage)."""
    found = Objects()
    objects = (each for document in documents for each in _items(document))
    for number, (implied, each) in enumerate(objects, start=1):
        head = implied | each if isinstance(each, dict) else {}
        _refuse_doubt(each)  # in any kind, because a missing --- before a Secret shows as repeated keys
        if is_other_kind(head):
            metadata = head.get("metadata")
            name = str(metadata.get("name", "")) if isinstance(metadata, dict) else ""
            found.others.append(f"{head['kind']} {name}" if _NAME.fullmatch(name) else head["kind"])
            found.hint = _HINTS.get(head["kind"], found.hint or "it has only other kinds of Kubernetes object")
        elif head.get("kind", "Secret") == "Secret" and isinstance(head.get("metadata"), dict):
            found.secrets.append(each)
        else:
            raise usage(f"object number {number} is not a Kubernetes Secret", "it needs `kind: Secret` and `metadata`")
    return found


def manifest(name: str, values: Mapping[str, bytes]) -> dict[str, Any]:
    """Return the Secret with these values. It has a type only if its keys show one, because the store keeps none."""
    namespace, short_name = name.split("/")
    metadata = {"namespace": namespace, "name": short_name}
    secret: dict[str, Any] = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
    for secret_type, keys in _TYPICAL_KEYS.items():
        if keys.issubset(values):
            secret["type"] = secret_type
            break
    secret["data"] = {key: base64.b64encode(value).decode() for key, value in values.items()}
    return secret


def to_declarations(
    secrets: Iterable[Mapping[str, Any]], namespace: str
) -> tuple[list[tuple[str, dict[str, Any]]], list[str]]:
    """Return NAMESPACE/NAME and the declaration of each Secret, and notes about what is skipped or ignored.

    `namespace` applies to Secrets that specify none, and may be empty. Raises ClientError (usage).
    """
    declarations: list[tuple[str, dict[str, Any]]] = []
    notes: list[str] = []
    for number, secret in enumerate(secrets, start=1):
        _refuse_doubt(secret["metadata"])
        _refuse_unknown_keys(f"Secret number {number}", secret, _SECRET_KEYS)
        _refuse_unknown_keys(f"the metadata of Secret number {number}", secret["metadata"], _METADATA_KEYS)
        name = _secret_name(number, secret, namespace)
        skip_reason = _SKIPPED_TYPES.get(str(secret.get("type")))
        if skip_reason is None and not (_given(secret, "data") or _given(secret, "stringData")):
            skip_reason = "it has no data"
        if skip_reason is None:
            declarations.append((name, {"fields": _merge_fields(name, secret)}))
            notes += _writer_notes(name, secret)
        else:
            notes.append(f"{name} is skipped: {skip_reason}")
    _check_field_counts(declarations)
    return declarations, notes


def _check_field_counts(declarations: Iterable[tuple[str, Mapping[str, Any]]]) -> None:
    """Raise ClientError for the Secrets with too many keys. After a successful import, users delete the originals."""
    large = [name for name, spec in declarations if len(spec["fields"]) > names.MAX_FIELDS and names.is_secret(name)]
    if large:
        selector = ",".join(kube_paths.fields({}, {"metadata.name": name.partition("/")[2]}) for name in large)
        raise files.too_large(
            f"a Secret with more than {names.MAX_FIELDS} fields cannot be imported: {output.few(large, MAX_NAMED)}",
            "nothing was sent; keep it in Kubernetes, or split it. To import the others, remove it from the file, "
            f"or add --field-selector '{selector}' to `kubectl get secrets`",
        )


def _writer_notes(name: str, secret: Mapping[str, Any]) -> list[str]:
    """Return a note if a controller or a deployment tool keeps writing the Secret."""
    if (writer := writer_of(secret["metadata"])) is None:
        return []
    remedy = (
        "leave its pods on the Secret if it is renewed, or import it again after each change"
        if writer.is_controller
        else "once its pods have moved, change it with `safe patch`"
    )
    return [f"{writer.name} writes the Secret {name}, and the store's copy will not follow; {remedy}"]


def _given(mapping: Mapping[str, Any], key: str) -> Any:
    """Return a value, or None if it is missing or null."""
    value = mapping.get(key)
    return None if isinstance(value, tree.Null) else value


def _refuse_doubt(mapping: Any) -> None:
    if doubt := getattr(mapping, "doubt", None):
        raise usage(*doubt)


def _refuse_unknown_keys(what: str, mapping: Mapping[str, Any], known: Collection[str]) -> None:
    """kubectl refuses them too, because they hold misplaced values. A key may be empty, or only hold anchors."""
    anchor_holders: Collection[str] = getattr(mapping, "anchor_holders", ())
    harmless = [key for key in mapping if key not in known and (key in anchor_holders or not _given(mapping, key))]
    if unknown := next(tree.unknown_keys(mapping, {*known, *harmless}), ""):
        raise usage(f"{what} has an unknown key {unknown}", "correct its spelling or its indentation, or delete it")


def _is_list(document: Mapping[str, Any]) -> bool:
    kind = str(document.get("kind"))
    return kind in ("List", "SecretList") or (kind.endswith("List") and "items" in document)


def _items(document: Mapping[str, Any]) -> list[tuple[dict[str, Any], Any]]:
    """Return the object, or a list's items, each after what its list implies: a SecretList's items have no kind."""
    if not _is_list(document):
        return [({}, document)]
    _refuse_doubt(document)
    _refuse_unknown_keys("the list", document, _LIST_KEYS)
    items = _given(document, "items") or []
    if not isinstance(items, list):
        raise usage("`items` is not a list", "`kubectl get secrets -o yaml` prints such a list")
    kind = document["kind"].removesuffix("List")
    implied = {"apiVersion": document.get("apiVersion"), "kind": kind} if kind else {}
    return [(implied, item) for item in items]


def _secret_name(number: int, secret: Mapping[str, Any], namespace: str) -> str:
    """Return NAMESPACE/NAME of a Secret. `number` is its position, for errors, and `namespace` is the value of -n.

    Raises ClientError if it has no valid name or namespace, or if its namespace differs from -n.
    """
    secret_namespace = _given(secret["metadata"], "namespace") or namespace
    if not secret_namespace:
        raise usage(f"Secret number {number} has no namespace", "add -n NAMESPACE after the command")
    if namespace not in ("", secret_namespace):
        raise usage(f"the namespace of Secret number {number} differs from -n", "omit -n")
    name = f"{secret_namespace}/{_given(secret['metadata'], 'name') or ''}"
    if not names.is_secret(name) and str(secret.get("type")) not in _SKIPPED_TYPES:
        place = tree.place_of(secret, "metadata")
        raise usage(
            f"the metadata {place} of Secret number {number} has no valid name and namespace",
            "use lowercase letters, digits and -, as in `name: db`",
        )
    return name


def _merge_fields(name: str, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Merge `data` and `stringData` into the fields of a declaration. `stringData` wins, as in the API server."""
    data = _section(name, secret, "data")
    return {field: {"base64": text} for field, text in data.items()} | _section(name, secret, "stringData")


def _section(name: str, secret: Mapping[str, Any], key: str) -> dict[str, str]:
    """Return `data` or `stringData`. Raises ClientError if a tool of Kubernetes would not store what it says."""
    section = _given(secret, key) or {}
    if not isinstance(section, dict):
        raise usage(f"the data of {name} is not a mapping", "`kubectl get secret NAME -o yaml` shows the format")
    _refuse_doubt(section)
    if line := getattr(section, "renamed_line", 0):
        raise usage(f"line {line} has a key that kubectl renames, as it does `on` to `true`", "put the key in quotes")
    for field, text in section.items():
        if type(text) is tree.Null:
            cause = "has no value"
            hint = 'for an empty value, write ""; quote a word such as null, or a string that starts with #'
        elif not isinstance(text, str):
            cause = "is a list or a mapping"
            hint = yaml_reader.QUOTE_HINT
        elif key == "data" and isinstance(text, tree.Literal):  # 1234 and true happen to be valid base64
            cause = "is a number or a boolean"
            hint = "plain text belongs under stringData; if it is base64, put it in quotes"
        else:
            continue
        raise usage(f"the field {tree.place_of(section, field)} in the {key} of {name} {cause}", hint)
    return section
