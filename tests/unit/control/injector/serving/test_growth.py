"""Work is linear in the size of a pod, and no review takes more than its share of the webhook."""

import json
import signal
import tracemalloc

import pytest
from aiohttp.test_utils import TestClient, TestServer
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.injector import admission
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.control.injector.serving import budget
from raftsafe.control.injector.serving.server import application

from .....fakes import object_readers
from .....fakes.growth import assert_linear
from .....fakes.large_pods import SHAPES, review_of
from ..webhook import INJECTOR, ask, denial, injected, pod

pytestmark = pytest.mark.slow

DB = {"raftsafe.io/replace-secrets": "db"}
ALL_OF_DB = [{"secretRef": {"name": "db"}}]


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("read", [ask, object_readers.in_doctor, object_readers.in_node], ids=lambda f: f.__name__)
def test_work_is_linear(shape, read):
    assert_linear(SHAPES[shape], read)


@pytest.mark.parametrize("shape", ["variables", "references between variables", "prefixes", "volumes", "containers"])
def test_second_review_is_linear(shape):
    assert_linear(lambda count: injected(SHAPES[shape](count)), ask)


def test_doctor_is_linear_in_missing_secrets():
    def build(count: int) -> dict:
        names = [f"s{number}" for number in range(count)]
        sources = [{"prefix": name, "secretRef": {"name": name}} for name in names]
        containers = [{"name": "c", "command": ["app"], "envFrom": sources}]
        return pod({"raftsafe.io/replace-secrets": ",".join(names)}, containers=containers)

    assert_linear(build, object_readers.in_doctor)


def test_fitting_the_sidecar_is_linear_in_quotas_and_containers():
    def review(count: int) -> None:
        quotas = tuple({"status": {"hard": {"limits.memory": f"{64 + number}Mi"}}} for number in range(count))
        containers = [{"name": f"c{number}", "resources": {"limits": {"memory": "1"}}} for number in range(count)]
        assert ask(pod(containers=containers), policies=quotas)["allowed"]

    assert_linear(lambda count: count, review)


REPEATING = {
    "a variable in a probe": pod(
        DB,
        containers=[
            {
                "name": "c",
                "command": ["app"],
                "envFrom": ALL_OF_DB,
                "env": [{"name": "A", "value": "$(KEY)" + "x" * 50_000}],
                "livenessProbe": {"exec": {"command": ["$(A)" * 1000]}},
            }
        ],
    ),
    "an entrypoint": pod(
        {"raftsafe.io/env": "db", "raftsafe.io/entrypoint": json.dumps(["x" * 100_000])},
        containers=[{"name": f"c{number}"} for number in range(500)],
    ),
    "an anchor": pod(
        DB,
        containers=[
            {"name": "c", "command": ["app"], "envFrom": [*ALL_OF_DB * 500, {"configMapRef": {"name": "x" * 100_000}}]}
        ],
    ),
}


@pytest.mark.parametrize("case", REPEATING)
def test_text_that_would_be_repeated_beyond_a_limit_is_denied_before_it_is_built(case):
    tracemalloc.start()
    try:
        message, peak = denial(REPEATING[case]), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert "limit of 3 MiB" in message or "at most 128 KiB" in message
    assert peak < 5 << 20


async def post(path: str, review: dict) -> dict:
    async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True))) as client:
        return (await (await client.post(path, json=review)).json())["response"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("limit", "value", "words"), [("_CPU_SECONDS", 0.001, "0.001 s of CPU time"), ("_MEMORY_BYTES", -1 << 20, "-1 MiB")]
)
async def test_review_that_exceeds_its_budget_ends_with_the_limit(monkeypatch, limit, value, words):
    large = SHAPES["containers"](8000)
    workload = review_of({"metadata": {}, "spec": {"template": large}})
    workload["request"]["kind"] = {"kind": "Deployment"}
    with monkeypatch.context() as patched:
        patched.setattr(budget, limit, value)
        denied, warned = await post("/mutate", review_of(large)), await post("/validate", workload)
    assert not denied["allowed"] and f"exceeds the limit of {words}" in denied["status"]["message"]
    assert warned["allowed"] and f"exceeds the limit of {words}" in warned["warnings"][0]
    assert signal.getitimer(signal.ITIMER_PROF) == (0, 0)
    assert "patch" in await post("/mutate", review_of(pod())), "the next pod has its own budget"


@pytest.mark.extended
async def test_large_pod_that_is_cheap_to_review_is_admitted():
    containers = [{"name": "c", "env": [{"name": f"V{number}"} for number in range(40_000)]}]
    review = review_of(pod(containers=containers))
    assert await post("/mutate", review) == admission.review(review, INJECTOR, "raftsafe")["response"]


TEXTS = st.text("ab/", max_size=4)


@given(st.lists(TEXTS), st.lists(TEXTS), TEXTS)
def test_prefixes_agree_with_a_search_of_all_texts(first, added, text):
    prefixes, texts = Prefixes(first), sorted({*first, *added})
    for each in added:
        prefixes.add(each)
    assert prefixes.of(text) == [each for each in texts if text.startswith(each)]
    assert list(prefixes.starting_with(text)) == [each for each in texts if each.startswith(text)]
