"""Puts arbitrary text into the fields that a team controls, and runs the code that reads them for all teams.

Kubernetes validates the names and namespaces of objects, so those stay valid. A sidecar's own reports need not be.
"""

import io
import json
import logging
import re
import shlex
from urllib.parse import unquote

import msgspec
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from kubernetes.client.rest import RESTResponse
from urllib3 import HTTPResponse

from raftsafe.cli.doctor import findings
from raftsafe.cli.doctor.gathering import pods as gather_pods
from raftsafe.client.errors import ClientError
from raftsafe.client.rollouts import crashes
from raftsafe.client.rollouts.cut_off import RunningPod
from raftsafe.control.controller import trouble
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.control.controller.store import Sidecars
from raftsafe.kube import pod_health
from raftsafe.kube.api import Api
from raftsafe.model import shell
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.model.kube import pods
from raftsafe.node.kube.census import Census
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

from ..fakes.answers import made
from ..fakes.manual_clock import ManualClock
from .cli.doctor import healthy

pytestmark = pytest.mark.slow

MARK = "zq"
"""Occurs in no message of ours, so a word that has it comes from the team."""
KNOWN = [
    "",
    f"../../other/deployments/{MARK}",
    f"{MARK}/scale",
    f"{MARK}?watch=true#",
    f"%2e%2e%2f{MARK}",
    f"{MARK},metadata.namespace=other",
    f"{MARK}; echo {MARK}",
    f"{MARK}' $({MARK}) \"",
    f"--server={MARK}",
    f"{MARK}\n{MARK}\x1b[2J",
    "{0} {name} %s",
    "[" * 2000,
    "9" * 5000,
    "²",
    "0000-01-01T00:00:00Z",
]
FRAGMENTS = [*"/.,;:=*[]{}\"'$ \n-", MARK, "team/db", "db", " as ", "restart", "template", "null", "1", "\\ud800"]
TEXT = st.sampled_from(KNOWN) | st.lists(st.sampled_from(FRAGMENTS), max_size=8).map("".join) | st.text(max_size=12)
VARIABLES = ["TARGET", "NODES", "SECRETS", "ENV", "RENDER", "REPLACE", "NOTIFY", "VERIFY"]
ANNOTATIONS = [
    *(f"raftsafe.io/{key}" for key in ("inject", "secrets", "env", "render", "replace-secrets", "mode", "status")),
    "kubectl.kubernetes.io/restartedAt",
    "vault.hashicorp.com/agent-inject-secret-db",
    "vault.hashicorp.com/agent-pre-populate-only",
]
FIELDS = [
    *VARIABLES,
    *ANNOTATIONS,
    *("owner name", "owner version", "second owner name", "second owner kind", "hash", "image", "mount", "subPath"),
    *("log", "termination", "event message", "event object", "event time", "condition", "cidr", "policy label"),
    *("reported name", "reported render", "reported notify", "reported check"),
]
TEXTS = st.dictionaries(st.sampled_from(FIELDS), TEXT, min_size=3)
KINDS = st.sampled_from(["ReplicaSet", "Deployment", "StatefulSet", "Job", "Rollout"]) | TEXT
LONG_AGO = "2020-01-01T00:00:00Z"


def with_any_text(test):
    for text in KNOWN:
        for kind in ("ReplicaSet", "Deployment", "Rollout"):
            test = example(texts=dict.fromkeys(FIELDS, text), kind=kind)(test)
    # The log is shared by the examples, and must stay free of errors throughout.
    quick = settings(max_examples=60, suppress_health_check=list(HealthCheck))
    return pytest.mark.extended(quick(given(texts=TEXTS, kind=KINDS)(test)))


def pod_of(texts, kind, namespace="team"):
    owner = {"kind": kind, "name": texts.get("owner name", "web"), "apiVersion": texts.get("owner version", "apps/v1")}
    env = {"TARGET": "/safe/files", "NODES": "safe-delivery.raftsafe.svc:8400", "NOTIFY": "restart"}
    env |= {name: texts[name] for name in VARIABLES if name in texts}
    mount = {"name": "safe", "mountPath": texts.get("mount", "/safe"), "subPath": texts.get("subPath", "")}
    sidecar = {"name": "safe-sidecar", "restartPolicy": "Always", "volumeMounts": [mount]}
    sidecar["env"] = [{"name": f"SAFE_{name}", "value": value} for name, value in env.items()]
    ended = {"exitCode": 1, "reason": "Error", "message": texts.get("termination", ""), "finishedAt": LONG_AGO}
    return {
        "metadata": {
            "namespace": namespace,
            "name": "web-0",
            "uid": f"uid-{namespace}",
            "creationTimestamp": LONG_AGO,
            "labels": {"pod-template-hash": texts.get("hash", "1")},
            "annotations": {"raftsafe.io/notify": "restart"} | {key: texts[key] for key in ANNOTATIONS if key in texts},
            "ownerReferences": [owner | {"controller": True}],
        },
        "spec": {
            "nodeName": "machine",
            "initContainers": [sidecar],
            "containers": [{"name": "app", "image": texts.get("image", "app"), "volumeMounts": [mount]}],
        },
        "status": {"phase": "Running", "containerStatuses": [{"name": "app", "state": {"terminated": ended}}]},
    }


def receipt_of(texts, namespace="team", **more):
    """The store limits a pod's name to printable text. Backticks would only confuse `commands_in`."""
    name = "".join(char for char in texts.get("reported name", "") if char.isprintable() and char != "`")
    fields = {"pod": name or "web-0", "namespace": namespace, "serviceaccount": "web", "connected": True, "index": 1}
    fields |= {"error": "", "mode": "run", "notify": texts.get("reported notify", "")}
    fields |= {"render": texts.get("reported render"), "notify_check": texts.get("reported check", "")}
    return msgspec.structs.replace(made(Sidecar), **fields | more)


def event_of(texts):
    return {
        "metadata": {"namespace": "team", "name": "event"},
        "involvedObject": {"namespace": "team", "name": texts.get("event object", "web")},
        "message": texts.get("event message", ""),
        "lastTimestamp": texts.get("event time", LONG_AGO),
    }


class ApiWithoutNetwork(Api):
    """Has one pod in the namespace `team`, with the texts, and an ordinary one in `zoo`, which is handled later."""

    def __init__(self, texts, kind):
        self.texts, self.requests = texts, []
        self.pods = [pod_of(texts, kind), pod_of({}, "Deployment", "zoo")]
        self.refuses = lambda method, path: 0

    def _send(self, method, path, _query, body, *_):
        self.requests.append((method, path, body))
        status, data = self._respond(method, path)
        return RESTResponse(HTTPResponse(io.BytesIO(data), status=status, preload_content=False))

    def _respond(self, method, path):
        if status := self.refuses(method, path):
            return status, b"{}"
        if path.endswith("/log"):
            return 200, self.texts.get("log", "").encode()
        return 200, json.dumps(self._answer(method, path)).encode()

    def _answer(self, method, path):
        if path.endswith("/pods"):
            return {
                "items": [pod for pod in self.pods if path == "/api/v1/pods" or pod["metadata"]["namespace"] in path]
            }
        if path.endswith("/events") and method == "GET":
            return {"items": [event_of(self.texts)]}
        if path.endswith("/networkpolicies"):
            selector = {"matchLabels": {"app": self.texts.get("policy label", "")}}
            peers = [{"ipBlock": {"cidr": self.texts.get("cidr", "10.0.0.0/8")}}, {"namespaceSelector": selector}]
            return {"items": [{"metadata": {"name": "policy"}, "spec": {"egress": [{"to": peers}]}}]}
        if "/pods/" in path:
            return self.pods[0]
        owner = {"kind": self.texts.get("second owner kind", "Deployment"), "controller": True}
        owner["name"] = self.texts.get("second owner name", "web")
        metadata = {"resourceVersion": "1", "ownerReferences": [owner], "creationTimestamp": LONG_AGO}
        return {"metadata": metadata, "spec": {"template": {"spec": {"containers": []}}}, "status": {"allowed": True}}

    def written(self, method):
        return [path for each, path, _ in self.requests if each == method]

    def assert_requests_stay_in_their_namespace(self):
        inside = r"/(api/v1|apis/[\w.]+/v1)/namespaces/(team|zoo|raftsafe)/\w+(/(?!\.\.?$)[^/]+(/log)?)?"
        for _, path, _ in self.requests:
            assert not set(path) & set("?# ")
            assert re.fullmatch(rf"{inside}|/api/v1/pods|.*accessreviews", unquote(path))


class StoreWithoutSecrets:
    def __init__(self, *receipts):
        self.receipts = receipts

    def sidecars(self):
        return Sidecars(self.receipts, frozenset(), True)

    def canaries(self):
        return {}

    def get(self, *_):
        raise ClientError("there is no such secret", code="not_found", exit_code=1)


def commands_in(message):
    return re.findall(r"`((?:kubectl|safe) [^`]*)`", message)


def assert_text_is_only_arguments(command, texts):
    """A shell would find no operator in the command, and each word from the team is a whole text, and no option."""
    lexer = shlex.shlex(command, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    for word in lexer:
        assert MARK not in word or (word in texts and not word.startswith("-")), command


def assert_no_internal_error(caplog):
    assert not [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]


def due_restarts(api):
    store = StoreWithoutSecrets(*(receipt_of({}, namespace, notify=RESTART_DUE) for namespace in ("team", "zoo")))
    return Restarts(api, store, {"team", "zoo"})


@with_any_text
def test_restarts_stay_in_the_namespace_and_reach_the_next_one(caplog, texts, kind):
    api = ApiWithoutNetwork(texts, kind)
    due_restarts(api).reconcile()
    assert "/apis/apps/v1/namespaces/zoo/deployments/web" in api.written("PATCH")
    api.assert_requests_stay_in_their_namespace()
    for _, _, body in api.requests:
        for command in commands_in((body or {}).get("message", "")):
            assert_text_is_only_arguments(command, texts.values())
    assert_no_internal_error(caplog)


@pytest.mark.parametrize("status", [403, 414, 500])
@pytest.mark.parametrize("resource", ["pods", "replicasets", "deployments"])
def test_a_failure_in_one_namespace_does_not_delay_the_restarts_of_another(status, resource):
    api = ApiWithoutNetwork({}, "ReplicaSet")
    api.refuses = lambda _, path: status if f"/namespaces/team/{resource}" in path else 0
    due_restarts(api).reconcile()
    assert "/apis/apps/v1/namespaces/zoo/deployments/web" in api.written("PATCH")


def record_events(api, texts):
    receipts = receipt_of(texts, pod="web-0"), receipt_of({}, "zoo", render="it has failed")
    clock = ManualClock()
    events = PodEvents(api, StoreWithoutSecrets(*receipts), "raftsafe", {"team", "zoo"}, clock)
    for _ in range(2):
        events.not_injected()
        events.sidecars()
        clock.seconds += trouble.LONG_DELAY_SECONDS


@with_any_text
def test_events_stay_in_the_namespace_and_reach_the_next_one(caplog, texts, kind):
    api = ApiWithoutNetwork(texts, kind)
    record_events(api, texts)
    assert "/api/v1/namespaces/zoo/events" in api.written("POST")
    api.assert_requests_stay_in_their_namespace()
    assert_no_internal_error(caplog)


def test_a_namespace_that_fails_every_event_does_not_keep_another_from_its_own():
    api = ApiWithoutNetwork({}, "Deployment")
    api.refuses = lambda _, path: 500 if "/namespaces/team/events" in path else 0
    record_events(api, {"reported render": "it has failed"})
    assert api.written("POST").count("/api/v1/namespaces/team/events") == 1
    assert "/api/v1/namespaces/zoo/events" in api.written("POST")


@with_any_text
def test_a_store_node_reads_the_pod(caplog, texts, kind):
    pod = pod_of(texts, kind)
    parsed = Census(None, "", ManualClock())._parse_pod(pod)
    assert (parsed.full_name, parsed.status.crashes) == ("team/web-0", 1)
    assert re.fullmatch(r"team/[\w.-]+/[a-z0-9.-]+", parsed.group)
    assert parsed.reads.of("team/db") is not None
    assert pods.template_requests({"metadata": pod["metadata"]}, "team", "", "team/db") in (True, False)
    assert_no_internal_error(caplog)


def test_a_pod_that_a_store_node_cannot_read_still_counts_as_a_user_of_its_secrets(monkeypatch):
    pod = pod_of({"SECRETS": "team/db"}, "Deployment")
    monkeypatch.setattr(pods, "has_probe", lambda _: 1 / 0)
    parsed = Census(None, "", ManualClock())._parse_pod(pod)
    assert (parsed.full_name, parsed.status, pods.mode_for(parsed.sidecars, "team/db")) == ("team/web-0", None, "run")


@with_any_text
@example(texts={}, kind="Job")  # whose pod need not stay connected
def test_doctor_completes_every_check_and_quotes_its_commands(texts, kind):
    api = ApiWithoutNetwork(texts, kind)
    pod = api.pods[0]
    sidecars = [
        receipt_of(texts, want=("team/db",), placed={}),
        receipt_of(texts, connected=False),
        receipt_of(texts, serviceaccount="applier", unwell="its check fails"),
    ]
    pending = [(pod, gather_pods._last_log_line(api, pod))]
    condition = {
        "type": "Ready",
        "status": "False",
        "reason": texts.get("condition"),
        "message": texts.get("condition"),
    }
    installed = healthy.installed(
        pending_pods=pending,
        blocking_policies=gather_pods.blocking_policies(api, "raftsafe", pending, sidecars),
        not_injected=gather_pods.not_injected(api, "raftsafe"),
        failed_creations=[event_of(texts)],
        running_pods=list(filter(None, [RunningPod.of(pod, "")])),
        safesecrets=[{"metadata": pod["metadata"], "status": {"conditions": [condition]}}],
    )
    applied = made(Secret, name="team/applied", applier="team/applier")
    found = findings.examine(healthy.facts(installed=installed, sidecars=sidecars, with_applier=[applied]))
    assert not [finding.what for finding in found if finding.check == "doctor"]
    commands = [command for finding in found for command in commands_in(finding.remedy)]
    assert commands
    for command in commands:
        assert_text_is_only_arguments(command, [sidecars[0].pod])
    api.assert_requests_stay_in_their_namespace()
    assert crashes.crashing_workloads([pod_health.observe(pod, 0)])


def test_a_check_that_fails_is_reported_beside_the_others():
    found = findings.examine(healthy.facts(installed=healthy.installed(safesecrets=[{"status": "unexpected"}])))
    assert (found[0].check, found[0].level) == ("doctor", "FAIL")
    assert ("quorum", "ok") in [(finding.check, finding.level) for finding in found]


@given(TEXT)
def test_a_name_is_one_argument_or_a_placeholder(text):
    quoted = shell.names(text)
    assert shlex.split(quoted) in ([text], ["NAME"])
    assert quoted.isprintable() and "`" not in quoted and not shlex.split(quoted)[0].startswith("-")
