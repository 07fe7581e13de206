"""The manifests of the end-to-end tests: the output of `safe install`, workloads, and the API path of each kind."""

import functools
import os
import subprocess
import sys
from typing import Any

import yaml

Document = dict[str, Any]

STORE = "raftsafe"
APP = os.environ.get("RAFTSAFE_E2E_NAMESPACE", "raftsafe-e2e")
LAB = f"{APP}-lab"
"""The namespace of a second team."""
IMAGES = {
    name: os.environ.get(f"RAFTSAFE_{name.upper()}_IMAGE") or f"localhost/raftsafe/{name}:0.12.0"
    for name in ("node", "control", "sidecar")
}

BARE = os.environ.get("RAFTSAFE_BARE_IMAGE")
"""An image with one static program in /bin, `show`, which prints its environment."""

SAFE = (sys.executable, "-m", "raftsafe.cli")

USERS = {"Deployment": 1000, "Job": 0}
"""Who the applications run as: seldom the sidecar's own user, and what root may read in a volume that it does not own is
the kernel's business (fs.protected_symlinks)."""

PATHS = {
    "Namespace": ("api/v1", "namespaces"),
    "ServiceAccount": ("api/v1", "serviceaccounts"),
    "ConfigMap": ("api/v1", "configmaps"),
    "Service": ("api/v1", "services"),
    "PersistentVolumeClaim": ("api/v1", "persistentvolumeclaims"),
    "Role": ("apis/rbac.authorization.k8s.io/v1", "roles"),
    "RoleBinding": ("apis/rbac.authorization.k8s.io/v1", "rolebindings"),
    "PriorityClass": ("apis/scheduling.k8s.io/v1", "priorityclasses"),
    "ClusterRole": ("apis/rbac.authorization.k8s.io/v1", "clusterroles"),
    "ClusterRoleBinding": ("apis/rbac.authorization.k8s.io/v1", "clusterrolebindings"),
    "NetworkPolicy": ("apis/networking.k8s.io/v1", "networkpolicies"),
    "PodDisruptionBudget": ("apis/policy/v1", "poddisruptionbudgets"),
    "StatefulSet": ("apis/apps/v1", "statefulsets"),
    "Deployment": ("apis/apps/v1", "deployments"),
    "Job": ("apis/batch/v1", "jobs"),
    "CronJob": ("apis/batch/v1", "cronjobs"),
    "Pod": ("api/v1", "pods"),
    "CustomResourceDefinition": ("apis/apiextensions.k8s.io/v1", "customresourcedefinitions"),
    "SafeSecret": ("apis/raftsafe.io/v1alpha1", "safesecrets"),
    "MutatingWebhookConfiguration": ("apis/admissionregistration.k8s.io/v1", "mutatingwebhookconfigurations"),
    "ValidatingWebhookConfiguration": ("apis/admissionregistration.k8s.io/v1", "validatingwebhookconfigurations"),
    "ValidatingAdmissionPolicy": ("apis/admissionregistration.k8s.io/v1", "validatingadmissionpolicies"),
    "ValidatingAdmissionPolicyBinding": ("apis/admissionregistration.k8s.io/v1", "validatingadmissionpolicybindings"),
}


def folder(document: Document) -> str:
    """Where documents of its kind are made."""
    group, plural = PATHS[document["kind"]]
    namespace = document["metadata"].get("namespace")
    return f"/{group}/namespaces/{namespace}/{plural}" if namespace else f"/{group}/{plural}"


def installation(*options: str) -> list[Document]:
    """What `safe install` prints with only these options, and the tests' images."""
    images = ["--image", IMAGES["node"], "--control-image", IMAGES["control"], "--sidecar-image", IMAGES["sidecar"]]
    return list(yaml.safe_load_all(_text(*images, *options)))


@functools.cache
def _text(*options: str) -> str:
    env = os.environ | {"KUBECONFIG": os.devnull}  # otherwise it keeps the options of the cluster's store
    command = [*SAFE, "install", *options]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=True, timeout=60).stdout


def labels(document: Document) -> dict[str, str]:
    return document["metadata"].get("labels") or {}


def is_ready(pod: Document) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def workload(kind: str, name: str, command: list[str], **annotations: str) -> Document:
    """A Deployment or a Job of one container, in the image of a node since that one is in the cluster anyway."""
    mark = {"app": name}
    pod: Document = {
        "metadata": {"labels": mark, "annotations": {"raftsafe.io/inject": "true", **annotations}},
        "spec": {
            "serviceAccountName": name,
            "terminationGracePeriodSeconds": 5,
            "containers": [
                {
                    "name": "app",
                    "image": IMAGES["node"],
                    "imagePullPolicy": "IfNotPresent",
                    "command": command,
                    "securityContext": {
                        "runAsUser": USERS.get(kind),
                        "allowPrivilegeEscalation": False,
                        "capabilities": {"drop": ["ALL"]},
                    },
                }
            ],
        },
    }
    metadata = {"name": name, "namespace": APP}
    if kind == "Job":
        pod["spec"]["restartPolicy"] = "Never"
        spec: Document = {"backoffLimit": 3, "template": pod}
        return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}
    spec = {"replicas": 1, "selector": {"matchLabels": mark}, "template": pod}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}
