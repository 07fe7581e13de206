"""Summarize the RBAC objects of an installation as a table. A role without a binding has `-` as its subject. Pure."""

from collections.abc import Iterator
from typing import Final

from raftsafe.model.kube.documents import MutableDocument

HEAD: Final = ("WHO", "WHERE", "MAY", "WHAT", "NAMED")


def table(documents: list[MutableDocument]) -> list[tuple[str, str, str, str, str]]:
    """Return one row for each rule and subject: the subject, the namespace or `everywhere`, the verbs, the resources,
    and the object names or `any`.
    """
    roles = {_key(document): document for document in documents if document["kind"] in ("Role", "ClusterRole")}
    rows: list[tuple[str, str, str, str, str]] = []
    unbound = dict(roles)
    for binding in (document for document in documents if document["kind"] in ("RoleBinding", "ClusterRoleBinding")):
        where = binding["metadata"].get("namespace", "everywhere") if binding["kind"] == "RoleBinding" else "everywhere"
        reference = binding["roleRef"]
        # A role is identified by its kind, namespace and name. A ClusterRole has no namespace.
        key = (reference["kind"], where if reference["kind"] == "Role" else "", reference["name"])
        for subject in binding["subjects"]:
            unbound.pop(key, None)
            rows += _rows(_who(subject), where, roles.get(key), reference["name"])
    for (kind, namespace, name), role in unbound.items():
        rows += _rows(f"- ({name})", namespace if kind == "Role" else "-", role, name)
    return rows


def _key(role: MutableDocument) -> tuple[str, str, str]:
    """Return what identifies a role: its kind, its namespace ("" for a ClusterRole) and its name."""
    return role["kind"], role["metadata"].get("namespace", ""), role["metadata"]["name"]


def _who(subject: MutableDocument) -> str:
    if subject["kind"] == "ServiceAccount":
        return f"{subject['namespace']}/{subject['name']}"
    return f"{subject['kind']} {subject['name']}"


def _rows(who: str, where: str, role: MutableDocument | None, name: str) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield a table row for each rule of the role `name`. `role` is None if a binding refers to a role that is not
    among the installation's objects, whose rules are therefore unknown.
    """
    if role is None:
        yield who, where, "what the role allows", f"{name} (not part of this installation)", "-"
        return
    for rule in role.get("rules") or ():
        verbs = ",".join(rule["verbs"])
        if "nonResourceURLs" in rule:
            yield who, where, verbs, ",".join(rule["nonResourceURLs"]), "-"
            continue
        what = ",".join(
            f"{resource}.{group}" if group else resource
            for group in rule["apiGroups"]
            for resource in rule["resources"]
        )
        yield who, where, verbs, what, ",".join(name or '""' for name in rule.get("resourceNames", ())) or "any"
