"""Admission policies that imitate the user IDs of OpenShift's restricted-v2 SecurityContextConstraints.

Like the SCC, the mutating policy runs before the webhooks and again after them. It gives the first ID of the namespace's
range to each container without a user, and to the pod as its fsGroup. The validating policy refuses IDs outside the
range. SELinux labels are not imitated.
"""

from .documents import Document

NAME = "raftsafe-e2e-assigned-user"
GROUP = "admissionregistration.k8s.io"
RANGE = "openshift.io/sa.scc.uid-range"
REFUSAL = "must be in the range of the namespace"
_RANGE = [
    {"name": name, "expression": f"int(namespaceObject.metadata.annotations['{RANGE}'].split('/')[{index}])"}
    for index, name in enumerate(("first", "size"))
]
_PODS = {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]}
_USERS = """
    has(object.spec.%(list)s) ? Object{spec: Object.spec{%(list)s: object.spec.%(list)s.map(c, Object.spec.%(list)s{
        name: c.name,
        securityContext: Object.spec.%(list)s.securityContext{runAsUser: c.?securityContext.?runAsUser.orValue(
            object.spec.?securityContext.?runAsUser.orValue(variables.first))}
    })}} : Object{}"""
_GROUP = """
    Object{
        metadata: Object.metadata{annotations: {'openshift.io/scc': 'restricted-v2'}},
        spec: Object.spec{securityContext: Object.spec.securityContext{
            fsGroup: object.spec.?securityContext.?fsGroup.orValue(variables.first)}}
    }"""
_ALLOWED = """
    object.spec.securityContext.fsGroup == variables.first &&
    (object.spec.containers + object.spec.?initContainers.orValue([])).all(c,
        c.securityContext.runAsUser >= variables.first && c.securityContext.runAsUser < variables.first + variables.size)"""


def metadata(first: int) -> Document:
    """Subjects a namespace to the policies, with a range that begins at `first`."""
    return {"labels": {NAME: "true"}, "annotations": {RANGE: f"{first}/10000"}}


def policies(version: str) -> list[Document]:
    """`version`: in which the cluster serves MutatingAdmissionPolicy."""
    changes = [_GROUP, _USERS % {"list": "containers"}, _USERS % {"list": "initContainers"}]
    mutations = [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": each}} for each in changes]
    validations = [{"expression": _ALLOWED, "message": f"runAsUser and fsGroup {REFUSAL}"}]
    policy = {"failurePolicy": "Fail", "matchConstraints": _PODS, "variables": _RANGE}
    binding = {"policyName": NAME, "matchResources": {"namespaceSelector": {"matchLabels": {NAME: "true"}}}}
    specs = [
        (version, "MutatingAdmissionPolicy", {**policy, "mutations": mutations, "reinvocationPolicy": "IfNeeded"}),
        (version, "MutatingAdmissionPolicyBinding", binding),
        ("v1", "ValidatingAdmissionPolicy", {**policy, "validations": validations}),
        ("v1", "ValidatingAdmissionPolicyBinding", {**binding, "validationActions": ["Deny"]}),
    ]
    return [
        {"apiVersion": f"{GROUP}/{served}", "kind": kind, "metadata": {"name": NAME}, "spec": spec}
        for served, kind, spec in specs
    ]
