"""No text changes what a path or a selector is about."""

import re
from urllib.parse import unquote, urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.kube_paths import NO_NAME, NODES, PODS

TEXT = st.text() | st.text("./%?#,=!\\ a\n", max_size=8)


def test_paths_of_lists_objects_and_subresources():
    assert PODS.everywhere() == PODS.matching("*") == "/api/v1/pods"
    assert PODS.within("a") == PODS.matching("a") == "/api/v1/namespaces/a/pods"
    assert PODS.one("a", "web-0", "log") == "/api/v1/namespaces/a/pods/web-0/log"
    assert NODES.named("n.example") == "/api/v1/nodes/n.example"
    assert kube_paths.workloads("CronJob").one("a", "b") == "/apis/batch/v1/namespaces/a/cronjobs/b"


@pytest.mark.parametrize("name", ["", ".", "..", "../../b/pods/web", "web/exec", "%2e%2e", "a\nb", "a" * 1025], ids=len)
def test_an_impossible_name_asks_for_an_object_that_cannot_exist(name):
    assert PODS.one("a", name) == "/api/v1/namespaces/a/pods/-"
    assert PODS.within(name) == "/api/v1/namespaces/-/pods"
    assert kube_paths.by_name(name) == "metadata.name=-"
    assert not kube_paths.is_object_name(name)


@given(TEXT, TEXT)
def test_the_api_server_reads_each_text_as_one_part_of_the_path(namespace, name):
    url = urlsplit(PODS.one(namespace, name))
    *start, read_namespace, plural, read_name = unquote(url.path).split("/")
    assert (start, plural, url.query, url.fragment) == (["", "api", "v1", "namespaces"], "pods", "", "")
    assert read_namespace in (namespace, NO_NAME)
    assert read_name in (name, NO_NAME)
    assert not {read_namespace, read_name} & {"", ".", ".."}


@given(TEXT)
def test_a_value_adds_no_term_to_a_field_selector(value):
    selector = kube_paths.fields({"reason": value}, {"type": "Normal"})
    match = re.fullmatch(r"reason=((?:[^\\,=]|\\[\\,=])*),type!=Normal", selector)
    assert match
    assert re.sub(r"\\(.)", r"\1", match[1]) in (value, NO_NAME)


def test_an_impossible_label_selects_nothing():
    assert kube_paths.labels({"app.kubernetes.io/name": "web", "tier": ""}) == "app.kubernetes.io/name=web,tier="
    assert kube_paths.labels({"app": "web,tier"}) == kube_paths.labels({"a b": "c"}) == "none,!none"
    assert kube_paths.without_label("raftsafe.io/injected") == "!raftsafe.io/injected"
