"""Generate Helm templates that render what `safe install` prints, without repeating the edits of manifests.py.

The baseline is the manifests with every optional component, and with a placeholder for each value. A placeholder is a
unique string or number, which a Helm expression later replaces (_MARKS).

A choice is an option that adds, removes or changes lines (_CHOICES). A variant is the baseline with one choice made.
Wherever a variant differs from the baseline, the template gets the choice's Helm condition.

Values that only the chart has, such as tolerations, are merged in by _helpers.tpl when Helm renders.
"""

import copy
import dataclasses
import difflib
import functools
import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

from raftsafe.install import kms_plugin, manifests
from raftsafe.install.installation import NAMESPACE, STATEFULSET, STORE_LABEL
from raftsafe.install.installed import DEFAULTS
from raftsafe.install.manifests import ManifestError, Options
from raftsafe.model.basic import MAX_INT
from raftsafe.model.kube.documents import MutableDocument

_NAMESPACE_PLACEHOLDER: Final = "release-namespace"
_MONITOR: Final = ("monitor-namespace", "monitor-account")
_CLASS = "storage-class-mark"
_BACKUP_CLASS = "backup-class-mark"
_TIME_ZONE: Final = "Time/Zone_Mark"
_PORT: Final = 65431
_QUOTA: Final = "secrets=666666"
_BASELINE: Final = Options(
    namespace=_NAMESPACE_PLACEHOLDER,
    image="node.mark/i",
    control_image="control.mark/i",
    sidecar_image="sidecar.mark/i",
    storage_size="77777777Ti",
    replace_after="777776h",
    monitor="/".join(_MONITOR),
    backup="schedule mark of a backup",
    backup_keep=99999999,
    backup_storage_size="88888888Ti",
)
"""Every component, with placeholders for its values."""
_NAMESPACE: Final = 'include "raftsafe.namespace" .'
_DEFAULTS: Final = {
    "replicas": DEFAULTS["replicas"],
    "storageSize": DEFAULTS["storage_size"],
    "replaceAfter": DEFAULTS["replace_after"],
    "webhookPort": DEFAULTS["webhook_port"],
    "backup.keep": DEFAULTS["backup_keep"],
    "backup.storageSize": DEFAULTS["backup_storage_size"],
}
"""What null means for these values."""
_OR_DEFAULT: Final = {path: f"(.Values.{path} | default {json.dumps(value)})" for path, value in _DEFAULTS.items()}
_MARKS: Final = {
    # In a values file, YAML reads a bare off as false.
    _BASELINE.replace_after: f'ternary "off" {_OR_DEFAULT["replaceAfter"]} (kindIs "bool" .Values.replaceAfter)',
    _QUOTA: ".Values.quota",
    _PORT: "int .Values.webhookPort",
    _NAMESPACE_PLACEHOLDER: _NAMESPACE,
    _MONITOR[0]: 'splitList "/" .Values.serviceMonitor | first',
    _MONITOR[1]: 'splitList "/" .Values.serviceMonitor | last',
    _BASELINE.image: 'include "raftsafe.image" (list . "node")',
    _BASELINE.control_image: 'include "raftsafe.image" (list . "control")',
    _BASELINE.sidecar_image: 'include "raftsafe.image" (list . "sidecar")',
    _CLASS: ".Values.storageClass",
    _BASELINE.storage_size: _OR_DEFAULT["storageSize"],
    _BASELINE.backup: ".Values.backup.schedule",
    _TIME_ZONE: ".Values.backup.timeZone",
    _BASELINE.backup_keep: f"int {_OR_DEFAULT['backup.keep']}",
    _BASELINE.backup_storage_size: _OR_DEFAULT["backup.storageSize"],
    _BACKUP_CLASS: ".Values.backup.storageClass",
}
"""Each placeholder, and the expression that replaces it."""
_CHOICES: Final[Mapping[str, Mapping[str, Any]]] = {
    f'eq ({_NAMESPACE}) "{NAMESPACE}"': {"namespace": NAMESPACE},
    ".Values.ephemeral": {"ephemeral": True, "storage_size": None},
    'and (not .Values.ephemeral) (kindIs "string" .Values.storageClass)': {"storage_class": _CLASS},
    "eq (int .Values.replicas) 5": {"replicas": 5},
    ".Values.quota": {"quota": _QUOTA},
    'eq (toString .Values.requirePodTokens) "false"': {"require_pod_tokens": False},
    'eq (toString .Values.strictReveal) "false"': {"strict_reveal": False},
    'eq (toString .Values.restartWorkloads) "false"': {"restart_workloads": False},
    ".Values.vaultJson": {"vault_json": True},
    ".Values.webhookPort": {"webhook_port": _PORT},
    'include "raftsafe.assignedUser" .': {"assigned_user": True},
    'kindIs "string" .Values.backup.storageClass': {"backup_storage_class": _BACKUP_CLASS},
    ".Values.backup.timeZone": {"backup_time_zone": _TIME_ZONE},
    ".Values.kms": {"kms": {"image": "set-by-helpers"}},
}
"""Each condition, and the options that it stands for. No two may change the same line. Lines that several add in one
place follow this order."""
_COMPONENTS: Final = (
    ("monitoring", manifests.MONITORING, ".Values.serviceMonitor"),
    ("backup", manifests.BACKUP, "(.Values.backup).schedule"),
)
"""File name, folder and condition, in the order in which manifests.install appends them."""
_RULES: Final = {
    "maxLimit": MAX_INT,
    "defaults": _DEFAULTS,
    "outsideContainer": kms_plugin.OUTSIDE_CONTAINER,
    "reservedVolumes": kms_plugin.RESERVED_VOLUMES,
    "reservedName": kms_plugin.RESERVED_NAME,
    "reservedMount": kms_plugin.RESERVED_MOUNT,
    "socketDirectory": kms_plugin.SOCKET_DIRECTORY,
}
"""The constants and messages of `safe install` that _helpers.tpl needs to treat values as the command does."""
_DEFINITION: Final = """\
{{{{- /* All stores of a cluster share the CRD. It is left to the store that installed it while that exists. */}}}}
{{{{- $found := lookup "{version}" "{kind}" "" "{name}" | dig "metadata" "annotations" dict }}}}
{{{{- $owner := get $found "{store}" | default (get $found "meta.helm.sh/release-namespace") }}}}
"""


def templates() -> dict[str, str]:
    """Return the text of each template, by file name."""
    packaged = manifests.load()

    def rendered(changes: Mapping[str, Any]) -> list[list[str]]:
        """Return the YAML lines of each object, with these changes to the baseline's options."""
        documents = manifests.install(copy.deepcopy(packaged), dataclasses.replace(_BASELINE, **changes))
        return [_lines(json.dumps(document)) for document in documents]

    # `texts` yields the template of each object: first those of `packaged`, and then those of each component.
    variants = zip(rendered({}), *map(rendered, _CHOICES.values()), strict=True)
    texts = (_with_expressions(_with_conditions(baseline, others)) for baseline, *others in variants)
    files = {}
    unconditional = []
    for document in packaged:
        text = next(texts)
        if document["kind"] == "CustomResourceDefinition":
            files["definition.yaml"] = _shared(document, text)
        elif document["kind"] == "Namespace":
            files["namespace.yaml"] = _file("own-namespace", [text], 'include "raftsafe.createsNamespace" .')
        else:
            unconditional.append(text)
    files["_rules.tpl"] = f'{{{{- define "raftsafe.rules" }}}}{json.dumps(_RULES)}{{{{ end }}}}\n'
    files["raftsafe.yaml"] = _file("store", unconditional)
    for name, folder, condition in _COMPONENTS:
        files[f"{name}.yaml"] = _file(name, [next(texts) for _ in manifests.load(folder)], condition)
    return files


def _file(name: str, documents: Iterable[str], condition: str = "") -> str:
    """Return a template file that renders `documents` if the Helm `condition` holds, or always without one. It defines
    them as a named template, and includes that through _helpers.tpl, which applies the chart's own values.
    """
    use = f'{{{{- include "raftsafe.objects" (list . "{name}") }}}}\n'
    return f'{{{{- define "raftsafe.{name}" }}}}\n{"".join(documents)}{{{{- end }}}}\n{_if(condition, use)}'


def _if(condition: str, text: str) -> str:
    """Wrap `text` in a Helm `if` block, unless the condition is empty."""
    return f"{{{{- if {condition} }}}}\n{text}{{{{- end }}}}\n" if condition else text


def _shared(document: MutableDocument, text: str) -> str:
    """Return the template of the CustomResourceDefinition, which all stores of a cluster share. It renders if the
    definition has no owner, if this store owns it, or if the owner's StatefulSet no longer exists.
    """
    about = {"version": document["apiVersion"], "kind": document["kind"], "name": document["metadata"]["name"]}
    ours = f'or (eq $owner "" ({_NAMESPACE})) (not (lookup "apps/v1" "StatefulSet" $owner "{STATEFULSET}"))'
    return _DEFINITION.format(**about, store=STORE_LABEL) + _file("definition", [text], ours)


@functools.cache
def _lines(document: str) -> list[str]:
    """Render a JSON document as lines of YAML. Double braces are escaped, because they are meant for Prometheus."""
    parsed = json.loads(document)
    if parsed["kind"] == "CustomResourceDefinition":
        # Record which store owns the definition, because all stores of a cluster share it.
        parsed["metadata"]["annotations"][STORE_LABEL] = _NAMESPACE_PLACEHOLDER
    text = manifests.render([parsed]).replace("{{", '{{ "{{" }}')
    return ["---\n", *text.splitlines(keepends=True)]


def _with_conditions(baseline: list[str], variants: Iterable[list[str]]) -> str:
    """Return `baseline` with each variant's changed lines inserted under the Helm condition of its choice."""
    # Each edit replaces the baseline's lines from `start` to `end` with `text`. They are applied in line order.
    edits = [
        (start, end, condition, text)
        for condition, variant in zip(_CHOICES, variants, strict=True)
        for start, end, text in _differences(baseline, variant)
    ]
    parts = []
    position = 0
    for start, end, condition, if_true in sorted(edits, key=lambda edit: edit[:2]):
        if start < position:
            raise ManifestError(f"the choice {condition} changes lines that another one changes")
        if_false = "".join(baseline[start:end])
        otherwise = f"{{{{- else }}}}\n{if_false}" if if_false else ""
        block = _if(condition, if_true + otherwise) if if_true else _if(f"not ({condition})", if_false)
        parts += [*baseline[position:start], block]
        position = end
    return "".join((*parts, *baseline[position:]))


def _differences(baseline: list[str], variant: list[str]) -> list[tuple[int, int, str]]:
    """Return each range of baseline lines that the variant changes, with the variant's text for it."""
    # In the default namespace, its name and the placeholder mean the same.
    old, new = ([line.replace(_NAMESPACE_PLACEHOLDER, NAMESPACE) for line in side] for side in (baseline, variant))
    if old == new:
        return []
    return [
        (start, end, "".join(variant[new_start:new_end]))
        for change, start, end, new_start, new_end in difflib.SequenceMatcher(
            None, old, new, autojunk=False
        ).get_opcodes()
        if change != "equal"
    ]


def _with_expressions(text: str) -> str:
    """Replace each placeholder with its Helm expression. A string that is a whole YAML value is quoted, because YAML
    would read a namespace called 1e3 as a number.
    """
    for mark, expression in _MARKS.items():
        if isinstance(mark, str):
            text = text.replace(f" {mark}\n", f" {{{{ {expression} | quote }}}}\n")
        text = text.replace(str(mark), f"{{{{ {expression} }}}}")
    return text
