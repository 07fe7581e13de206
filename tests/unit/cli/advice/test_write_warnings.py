"""What `safe` says about a write that reaches no application, because of a mistyped name or an unread input."""

import json

import pytest

from raftsafe.client.advice.near_misses import near_miss
from raftsafe.client.canaries import describe_skipped
from raftsafe.client.rollouts.kept_values import kept_values
from raftsafe.model.api.answers import CanaryWorkload, FieldSize, History, Version
from raftsafe.model.field_changes import UNREAD, Reading, unread_field

from ....fakes.safe_command import shell
from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow


@pytest.fixture
def keyed(safe, kubernetes):
    """Writes version 2 with three fields. Returns a function that adds a pod with this `raftsafe.io/env`."""
    assert safe("put", NAME, "--from-env-file", "-", stdin=b"API_KEY=old\nUSER=app\nNOTE=text\n").code == 0

    def add(env, version=2):
        kubernetes.add(notify="restart", version=version)
        kubernetes.lists["pods"][-1]["spec"]["initContainers"][0]["env"].append({"name": "SAFE_ENV", "value": env})

    return add


def warnings(done):
    assert done.code == 0, done.error
    return [line for line in done.error.splitlines() if line.startswith("warning: ")]


def patch(safe, fields, *options):
    return warnings(safe("patch", NAME, "--from-env-file", "-", *options, stdin=fields.replace(" ", "\n").encode()))


def test_history_keeps_the_key_after_a_change_of_an_unread_field(safe, keyed):
    patch(safe, "NOTE=next")
    keyed("db:API_KEY", version=3)
    advice = safe("history", NAME, "--pods").text.splitlines()[-2]
    assert advice.startswith("an older value is still needed: pods still use the value that API_KEY had")


def test_without_a_comparison_a_field_of_the_same_size_may_be_in_use():
    def version(number, **sizes):
        return Version(version=number, created_ms=1, fields=tuple(FieldSize(name=k, size=v) for k, v in sizes.items()))

    def kept(**sizes):
        versions = (version(2, **sizes), version(1, API_KEY=3, USER=3))
        return kept_values(History(name=NAME, deleted=False, versions=versions), [Reading()])

    assert kept(API_KEY=4, USER=4) is None
    assert kept(API_KEY=3, USER=4).describe_use() == "pods may still use the value that API_KEY had before version 2"
    assert kept(API_KEY=3, USER=3, APIKEY=3).mistake.endswith("did you mean API_KEY?")


def test_status_lists_unread_fields_apart_from_workloads():
    field = CanaryWorkload(workload=unread_field(NAME, "APIKEY"), reason=UNREAD)
    assert describe_skipped([field]) == ["untried fields, which no pod is known to read: APIKEY"]
    paused = CanaryWorkload(workload="payments/Deployment/web", reason="paused")
    assert describe_skipped([paused, field])[0] == f"did not try it: {paused.description}"


@pytest.mark.parametrize(
    ("fields", "may_go", "expected"),
    [
        ("APIKEY=new", False, "pods still use the value that API_KEY, NOTE, USER had before version 3: APIKEY is"),
        ("APIKEY=new USER=new", False, "did you mean API_KEY?"),
        ("REGION=eu", False, "no pod is known to read REGION, so that change is untried"),
        ("USER=new", True, "you can revoke any other value of USER; pods"),
        ("USER=new API_KEY=old", True, "pods still use the value that API_KEY, NOTE had before version 3"),
        ("USER=new API_KEY=new NOTE=next", True, "you can revoke any other value"),
    ],
)
def test_history_keeps_the_values_that_a_change_left_in_use(safe, keyed, fields, may_go, expected):
    patch(safe, fields)
    keyed("db:*", version=3)
    advice = safe("history", NAME, "--pods").text.splitlines()[-1 if may_go else -2]
    assert expected in advice and ("you can revoke" in advice) is may_go
    assert json.loads(safe("history", NAME, "--pods", "--json").text)["older"]["may_go"] is may_go


@pytest.mark.parametrize(
    "line",
    [
        "printf key | safe put a/b --generate",
        "(sleep 0.5; printf key) | safe put a/b --generate --field key",
        "printf key >input; safe put a/b --generate <input",
        "printf key | safe seal a/b --generate",
    ],
)
def test_generate_refuses_input_that_it_would_ignore(safe, server, line, pytestconfig, tmp_path):
    safe.env["PYTHONPATH"] = str(pytestconfig.rootpath)
    done = shell(safe, line.replace("input", f"{tmp_path}/input"))
    assert (done.returncode, done.stdout) == (2, b"")
    assert b"standard input has data" in done.stderr
    assert server.node.store.get("a/b") is None


@pytest.mark.parametrize(
    ("line", "versions"),
    [
        ("safe put a/b --generate </dev/null", 1),
        ("true | safe put a/b --generate", 1),
        ("mkfifo input; safe put a/b --generate 0<>input", 1),
        ("printf app | safe put a/b --field user --generate key=bytes:32", 1),
        ("printf A=b | safe put a/b --from-env-file /dev/stdin --generate key=bytes:32", 1),
        ("printf 'a/b\\na/b\\n' | while read -r name; do safe put $name --generate; done", 2),
        ("printf 'a/b\\na/b\\n' >input; while read -r name; do safe put $name --generate; done <input", 2),
        ("echo 'safe put a/b --generate\\nexit' | bash", 1),
    ],
)
def test_generate_works_in_jobs_and_loops(safe, server, line, versions, pytestconfig, tmp_path):
    safe.env["PYTHONPATH"] = str(pytestconfig.rootpath)
    done = shell(safe, line.replace("input", f"{tmp_path}/input"))
    assert (done.returncode, done.stderr) == (0, b"")
    assert server.node.store.get("a/b").version == versions


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("apikey", "API_KEY"), ("pasword", "password"), ("KEY_2", ""), ("tls.key", ""), ("API_URL", ""), ("KEY_1", "")],
)
def test_near_miss(typed, meant):
    assert near_miss(typed, ["API_KEY", "password", "KEY_1", "tls.crt"]) == meant
