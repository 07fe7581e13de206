"""Which fields a pod reads, taken from the spec that the real webhook gives it."""

import json

import pytest

from raftsafe.model.field_changes import FieldChanges, Reading
from raftsafe.model.kube import field_reads
from raftsafe.model.kube.pod import decode

from ....e2e.charts.manifests import from_key, mount, replacing, secret_volume
from ...control.injector.webhook import injected, pod

ITEMS = [{"key": "a", "path": "conf/one"}, {"key": "b", "path": "two"}]


def reading(annotations, secret="shop/db", volume=None, **container):
    spec = {"containers": [{"name": "web", "image": "web:1", "command": ["web"], **container}]}
    spec |= {} if volume is None else {"volumes": [secret_volume("files", "db", **volume)]}
    created = injected(pod(annotations, **spec))
    created["metadata"]["namespace"] = "shop"
    found = field_reads.parse(decode(created), "").of(secret)
    return "".join(sorted(found.named)) + "*" * found.gets_all


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"env": [from_key("A", "db", "a"), from_key("B", "db", "b", optional=True)]}, "ab"),
        ({"env": [from_key("A", "db", "a"), from_key("B", "other", "b")]}, "a"),
        ({"envFrom": [{"secretRef": {"name": "db"}}]}, "*"),
        ({"env": [from_key("B", "other", "b")]}, ""),
    ],
)
def test_replaced_variables(container, expected):
    assert reading(replacing("db", "other"), **container) == expected


def test_replaced_secret_that_is_also_listed_has_plain_files():
    assert reading(replacing("db", secrets="db"), env=[from_key("A", "db", "a")]) == "a*"


@pytest.mark.parametrize(
    ("volume", "mounts", "expected"),
    [
        ({}, [{}], "*"),
        ({}, [{"subPath": "a"}, {"subPath": "./..data/b"}], "ab"),
        ({"optional": True}, [{"subPath": "a"}], "a"),
        ({}, [{"subPath": "a"}, {}], "a*"),
        ({}, [{"subPathExpr": "$(FILE)"}], "*"),
        ({"items": ITEMS}, [{}], "ab"),
        ({"items": ITEMS}, [{"subPath": "conf"}], "a"),
        ({"items": ITEMS}, [{"subPath": "two"}], "b"),
    ],
)
def test_replaced_volumes(volume, mounts, expected):
    mounted = [mount("files", f"/etc/{number}", **options) for number, options in enumerate(mounts)]
    assert reading(replacing("db"), volume=volume, volumeMounts=mounted) == expected


def template(text):
    return json.dumps([{"path": "app.conf", "format": "template", "template": text}])


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        ("secrets", "db", "*"),
        ("env", "db", "*"),
        ("env", "db:*", "*"),
        ("env", "db:a as A, shop/db:b, other", "ab"),
        ("env", "db as A", "value"),
        ("render", "app.json=json:db", "*"),
        ("render", "app.json=json", "*"),
        ("render", "app.conf=template:configmap/app:conf", "*"),
        ("render", template("""secret = {{ secret('db', 'a') }}{% if secret("shop/db","b") %}{% endif %}"""), "ab"),
        ("render", template("{{ secret('db') }}"), "value"),
        ("render", template("{{ secret('db', 'a') }}{{ secrets['shop/db'].b }}"), "*"),
        ("render", template("{% for f in 'ab' %}{{ secret('db', f) }}{% endfor %}"), "*"),
    ],
)
def test_annotations(annotation, value, expected):
    assert reading({f"raftsafe.io/{annotation}": value}) == expected


@pytest.mark.parametrize(
    ("added", "changed", "removed", "by_name", "with_all"),
    [
        ("", "a", "", True, True),
        ("b", "", "", False, False),
        ("", "b", "", False, True),
        ("a", "", "", True, False),
        ("b", "a", "", True, True),
        ("b", "", "a", False, False),
        ("", "", "a", True, True),
        ("", "", "b", False, True),
        ("", "", "", True, True),
    ],
)
def test_pod_tries_only_a_change_that_it_reads(added, changed, removed, by_name, with_all):
    changes = FieldChanges(frozenset(added), frozenset(changed), frozenset(removed))
    assert changes.are_tried_by(Reading(frozenset("a"), gets_all=False)) is by_name
    assert changes.are_tried_by(Reading()) is with_all
