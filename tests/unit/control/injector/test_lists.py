"""All annotations that hold a list take the same separators."""

import pytest

from ....e2e.charts.manifests import from_key, replacing
from .webhook import ask, denial, injected, pod

APPS = [{"name": name, "image": "i", "command": ["/a"], "env": [from_key("A", name, "a")]} for name in ("db", "tls")]


@pytest.mark.parametrize("form", ["{}\n{}\n", "{}, {},", "{},\r\n  {},\r\n", "{} {}"])
@pytest.mark.parametrize(
    ("name", "items"),
    [
        ("secrets", ("db", "other/tls")),
        ("secrets", ("(referenced)", "db")),
        ("containers", ("db", "tls")),
        ("replace-secrets", ("db", "tls")),
        ("resources", ("requests.cpu = 7m", "limits.memory=200Mi")),
    ],
)
def test_each_separator_gives_the_same_pod_as_a_comma(name, items, form):
    texts = (form.format(*items), ",".join(items))
    found, expected = (injected(pod({f"raftsafe.io/{name}": text}, containers=APPS))["spec"] for text in texts)
    assert found == expected


def test_a_replaced_secret_may_have_only_the_pods_own_namespace():
    full, short = (injected(pod(replacing(name), containers=APPS))["spec"] for name in ("shop/db", "db"))
    assert full == short
    for name in ("other/db", "shop/"):
        assert "in the pod's namespace" in denial(pod(replacing(name), containers=APPS))


@pytest.mark.parametrize("word", ["true", "all"])
def test_a_switch_instead_of_names_is_denied_unless_it_names_a_secret(word):
    assert "replaces nothing" in denial(pod(replacing(word), containers=APPS))
    assert "warnings" not in ask(pod(replacing(word), containers=[APPS[0] | {"env": [from_key("A", word, "a")]}]))
