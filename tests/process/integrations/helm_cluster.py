"""A real API server into which Helm or server-side apply installs the chart."""

import itertools
import json

import pytest
import trustme

from raftsafe.control.controller.webhook import API_GROUP, Webhooks
from raftsafe.kube.kubeconfig import KubeconfigUser

from ...lab import host

HOOKS = f"{API_GROUP}/mutatingwebhookconfigurations/raftsafe"
ARGO = ("--server-side", "--field-manager=argocd-controller")
HELM_VERSIONS = [pytest.param(3, marks=pytest.mark.nightly), 4]
CA = trustme.CA().cert_pem.bytes().decode()


def injection_timeout(configuration):
    (hook,) = (hook for hook in configuration["webhooks"] if hook["name"] == "inject.raftsafe.io")
    return hook["timeoutSeconds"]


class Cluster:
    def __init__(self, kubeconfig):
        self.env = {"KUBECONFIG": str(kubeconfig), "HOME": str(kubeconfig.parent)}
        self.api = KubeconfigUser(str(kubeconfig), "").api
        self.webhooks = Webhooks(self.api, "raftsafe", itertools.count(step=2).__next__)

    def kubectl(self, *words, stdin=""):
        return host.run("kubectl", *words, stdin=stdin, env=self.env)

    def helm(self, major, *words):
        return host.run(host.HELM[major], *words, "--namespace", "raftsafe", env=self.env)

    def keep(self):
        """The webhook configuration after safe-control has checked it."""
        self.webhooks.refresh(CA)
        found = self.api.get(HOOKS)
        assert all(each["clientConfig"]["caBundle"] for each in found["webhooks"])
        return found

    def timeout(self):
        return injection_timeout(self.keep())

    def edit(self, manager, seconds):
        patch = {"webhooks": [{"name": "inject.raftsafe.io", "timeoutSeconds": seconds}]}
        self.kubectl(
            "patch", "mutatingwebhookconfiguration/raftsafe", "--field-manager", manager, "-p", json.dumps(patch)
        )

    def images(self):
        found = self.kubectl("-n", "raftsafe", "get", "statefulsets,deployments", "-o", "jsonpath={..image}")
        return {each.rpartition(":")[2] for each in found.split()}
