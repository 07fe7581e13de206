"""The commands of backup tools get the prefix of their container's probes."""

import base64
import json
import shlex

import pytest
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.control.injector.serving.execs import PrefixFinder
from raftsafe.control.injector.serving.server import application
from raftsafe.kube.errors import UnavailableError

from ....e2e.charts.manifests import from_key, replacing
from .launcher import web
from .webhook import INJECTOR, ask, container, injected, pod

VELERO = [f"{hook}.velero.io/" for hook in ("hook.backup", "pre.hook.backup", "post.hook.backup", "post.hook.restore")]
BY_HAND = ["/.raftsafe/variables/..safe-env", "--exec", "/.raftsafe"]
"""The prefix that the manual has users write."""
DB = web("db", env=[from_key("PGPASSWORD", "db", "password")], readinessProbe={"exec": {"command": ["ready"]}})
ENV = {"raftsafe.io/env": "db=app:*"}


def hook(key, annotations):
    """Return the admitted annotation, and the prefix of the probe in the container db."""
    asked = pod(annotations, containers=[DB, web("files")])
    done = injected(asked)
    assert "warnings" not in ask(asked) and injected(done) == done, "a restored pod stays as it is"
    return done["metadata"]["annotations"][key], container(done, "db")["readinessProbe"]["exec"]["command"][:-1]


@pytest.mark.parametrize("source", [replacing("db"), ENV, replacing("db") | ENV])
@pytest.mark.parametrize("tool", VELERO)
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('["sh", "-c", "dump $PGPASSWORD"]', ["sh", "-c", "dump $PGPASSWORD"]),
        ("/my scripts/dump", ["/my scripts/dump"]),
        ("[dump", ["[dump"]),
        (json.dumps([*BY_HAND, "dump"]), ["dump"]),
    ],
)
def test_a_velero_hook_gets_the_variables(source, tool, text, words):
    admitted, prefix = hook(f"{tool}command", {**source, f"{tool}command": text})
    assert prefix and json.loads(admitted) == [*prefix, *words]


@pytest.mark.parametrize("source", [replacing("db"), ENV, replacing("db") | ENV])
@pytest.mark.parametrize("key", ["k8up.io/backupcommand", "k8up.syn.tools/backupcommand"])
@pytest.mark.parametrize("before", ["", f"{shlex.join(BY_HAND)} "])
def test_a_k8up_command_gets_the_variables_and_keeps_its_quotes(source, key, before):
    text = """sh -c 'dump  "$PGPASSWORD"'"""
    admitted, prefix = hook(key, {**source, key: before + text})
    assert prefix and admitted == f"{shlex.join(prefix)} {text}"


@pytest.mark.parametrize("name", ["files", "absent"])
def test_a_hook_in_a_container_without_variables_has_no_prefix(name):
    key, others = f"{VELERO[1]}command", {**replacing("db"), f"{VELERO[1]}container": name}
    assert hook(key, {**others, key: "/dump"})[0] == "/dump"
    assert hook(key, {**others, key: json.dumps([*BY_HAND, "/dump"])})[0] == '["/dump"]'


def test_a_container_saves_its_variables_for_a_hook_that_its_pod_does_not_show():
    done = injected(pod({"raftsafe.io/env": "web=app:*"}, containers=[web(), web("other")]))
    paths = ([each["mountPath"] for each in container(done, name)["volumeMounts"]] for name in ("web", "other"))
    assert ["/.raftsafe/env" in each for each in paths] == [True, False]


class Cluster:
    """An API server with the pod shop/db-0, or a failing one."""

    def __init__(self, running):
        self.running = running

    def items(self, path, fieldSelector):
        if self.running is None:
            raise UnavailableError("no answer")
        is_asked_for = (path, fieldSelector) == ("/api/v1/namespaces/shop/pods", "metadata.name=db-0")
        return iter([self.running] * is_asked_for)


async def executed(running, name="db-0", **options):
    """Return the command that runs when Velero executes `/dump` in a pod, or the denial."""
    request = {"uid": "1", "kind": {"kind": "PodExecOptions"}, "namespace": "shop", "name": name}
    body = {"apiVersion": "admission.k8s.io/v1", "request": request | {"object": {"command": ["/dump"], **options}}}
    app = application(INJECTOR, "raftsafe", lambda: True, find_prefix=PrefixFinder(Cluster(running)))
    async with TestClient(TestServer(app)) as client:
        answer = await client.post("/execs", json=body)
        if answer.status != 200:
            return answer.status
        response = (await answer.json())["response"]
    if not response["allowed"]:
        return response["status"]["message"]
    return json.loads(base64.b64decode(response["patch"]))[0]["value"] if "patch" in response else ["/dump"]


@pytest.mark.parametrize("source", [replacing("db"), ENV, replacing("db") | ENV, ENV | {"raftsafe.io/path": "/a/b"}])
async def test_a_hook_of_a_schedule_gets_the_prefix_of_its_containers_probe(source):
    running = injected(pod(source, containers=[DB, web("files")]))
    prefix = container(running, "db")["readinessProbe"]["exec"]["command"][:-1]
    assert prefix and await executed(running, container="db") == await executed(running) == [*prefix, "/dump"]
    assert await executed(running, container="files") == await executed(running, container="absent") == ["/dump"]
    assert await executed(running, "db-1") == await executed(pod({}, containers=[DB])) == ["/dump"]


async def test_a_hook_does_not_run_if_its_pod_cannot_be_read():
    assert "might lack its variables" in await executed(None)


@pytest.mark.parametrize("wrong", [{"name": None}, {"container": 1}, {"command": "/dump"}])
async def test_a_review_without_a_command_for_a_pod_is_a_bad_request(wrong):
    assert await executed(None, **wrong) == 400
