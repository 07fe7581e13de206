"""A SafeSecret that has an applier, and its reconciler, against a real admin API."""

import pytest

from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

NAME, APPLIER = "shop/db", "shop/applier"
KEY = ("raftsafe.io", "safesecrets", "shop", "db")
RESOURCE = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"namespace": "shop", "name": "db"}}


@pytest.fixture
def reconciler(api, store, server):
    return SecretReconciler(Api(in_cluster(*api.found)), store)


def declare(api, **spec):
    spec = {
        "generate": {"password": "bytes:32"},
        "applier": APPLIER,
        "grants": [APPLIER],
        "allowSuspicious": True,
        **spec,
    }
    api.cluster.put(*KEY[:2], {**(api.cluster.read(*KEY) or RESOURCE), "spec": spec})


def conditions(api):
    return {condition["type"]: condition for condition in api.cluster.read(*KEY)["status"]["conditions"]}


def events(api):
    return [(event["reason"], event["message"]) for event in api.cluster.list("", "events", "")]


def ready(api):
    return conditions(api)["Ready"]["status"], conditions(api)["Ready"]["reason"]
