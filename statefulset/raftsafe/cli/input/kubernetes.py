"""Converts Kubernetes Secrets, as `kubectl get secrets -o yaml` prints them, into declarations for `safe apply`.

Secrets that belong to the cluster are skipped with a note. Annotations are never copied, because the one from `kubectl
apply` contains the values.
"""

import base64
import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final

from raftsafe.cli.input import files, tree
from raftsafe.client.errors import usage
from raftsafe.kube.secret_writers import writer_of
from raftsafe.model.kube import kube_paths
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output

LIST_KINDS: Final = ("List", "SecretList")
_LIST_KEYS: Final = ("apiVersion", "kind", "metadata", "items")
_SECRET_KEYS: Final = ("apiVersion", "kind", "metadata", "type", "immutable", "data", "stringData")
_METADATA_KEYS: Final = (
    "name", "namespace", "generateName", "labels", "annotations", "uid", "resourceVersion", "generation", "selfLink",
    "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "ownerReferences", "finalizers",
    "managedFields",
)  # fmt: skip
MAX_NAMED: Final = 5
"""The number of unknown keys or fields that are reported."""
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
_HINTS: Final = {
    "SafeSecret": "apply a SafeSecret to the cluster: kubectl apply -f FILE",
    "SealedSecret": "its controller has created a Secret from it: kubectl get secret NAME -o yaml | safe apply -f -",
}


def is_object(document: Mapping[str, Any]) -> bool:
    """Return whether a document is a Kubernetes object, and not in our own format."""
    return "kind" in document or "apiVersion" in document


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
    documents: Iterable[Mapping[str, Any]], namespace: str
) -> tuple[list[tuple[str, dict[str, Any]]], list[str]]:
    """Return NAMESPACE/NAME and the declaration of each Secret, and notes about what is skipped or ignored.

    `namespace` applies to Secrets that specify none, and may be empty. Raises ClientError (usage).
    """
    declarations: list[tuple[str, dict[str, Any]]] = []
    notes: list[str] = []
    documents = list(documents)
    for document in documents:
        if document.get("kind") in LIST_KINDS:
            notes += _unknown_key_notes("the list", document, _LIST_KEYS)
    for number, secret in enumerate(_flatten_lists(documents), start=1):
        name = _secret_name(number, secret, namespace)
        notes += _unknown_key_notes(name, secret, _SECRET_KEYS)
        notes += _unknown_key_notes(f"the metadata of {name}", secret["metadata"], _METADATA_KEYS)
        skip_reason = _SKIPPED_TYPES.get(str(secret.get("type")))
        if skip_reason is None and not (secret.get("data") or secret.get("stringData")):
            skip_reason = "it has no data"
        if skip_reason is None:
            declarations.append((name, {"fields": _merge_fields(name, secret)}))
            notes += _overridden_notes(name, secret) + _writer_notes(name, secret)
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


def _unknown_key_notes(what: str, mapping: Mapping[str, Any], known: Collection[str]) -> list[str]:
    """Return a note for each unknown key, up to MAX_NAMED."""
    unknown = itertools.islice(tree.unknown_keys(mapping, known), MAX_NAMED)
    return [f"{what} has an unknown key {place}, which is ignored with its values" for place in unknown]


def _overridden_notes(name: str, secret: Mapping[str, Any]) -> list[str]:
    """Return a note if fields are in both `data` and `stringData`."""
    both = sorted((secret.get("data") or {}).keys() & (secret.get("stringData") or {}).keys())
    if shown := list(filter(names.is_field, both)):
        return [f"{name} has {output.few(shown, MAX_NAMED)} in both data and stringData; stringData is used"]
    return []


def _flatten_lists(documents: Iterable[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield each object, with lists replaced by their items."""
    for document in documents:
        items = document.get("items") or [] if document.get("kind") in LIST_KINDS else [document]
        if not isinstance(items, list):
            raise usage("`items` is not a list", "`kubectl get secrets -o yaml` prints such a list")
        yield from items


def _secret_name(number: int, secret: Any, namespace: str) -> str:
    """Return NAMESPACE/NAME of a Secret. `number` is its position, for errors, and `namespace` is the value of -n.

    Raises ClientError if the object is not a Secret, if it has no namespace, or if its namespace differs from -n.
    """
    kind = secret.get("kind", "Secret") if isinstance(secret, dict) else None  # items of a SecretList have none
    metadata = secret.get("metadata") if kind == "Secret" else None
    if not isinstance(metadata, dict):
        hint = _HINTS.get(str(kind), "omit the other objects, as `kubectl get secrets -o yaml` does")
        raise usage(f"object number {number} is not a Kubernetes Secret", hint)
    secret_namespace = metadata.get("namespace") or namespace
    if not secret_namespace:
        raise usage(f"Secret number {number} has no namespace", "add -n NAMESPACE after the command")
    if namespace not in ("", secret_namespace):
        raise usage(f"the namespace of Secret number {number} differs from -n", "omit -n")
    return f"{secret_namespace}/{metadata.get('name')}"


def _merge_fields(name: str, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Merge `data` and `stringData` into the fields of a declaration. `stringData` wins, as in the API server."""
    data = secret.get("data") or {}
    texts = secret.get("stringData") or {}
    if not isinstance(data, dict) or not isinstance(texts, dict):
        raise usage(f"the data of {name} is not a mapping", "`kubectl get secret NAME -o yaml` shows the format")
    return {field: {"base64": text} for field, text in data.items()} | texts
