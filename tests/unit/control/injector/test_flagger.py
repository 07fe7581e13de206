"""Flagger's primary pods refer to its copy of a replaced Secret, and get the store's secret all the same."""

import pytest

from ....e2e.charts.manifests import from_key, mount, replacing, secret_volume
from .webhook import injected, pod

FLAGGER = {"flagger-id": "6f1c"}


def web(secret, annotations, *more_variables):
    container = {"name": "web", "image": "web:1", "command": ["/web"], "volumeMounts": [mount("files", "/files")]}
    container |= {"env": [from_key("A", secret, "a"), *more_variables], "envFrom": [{"secretRef": {"name": secret}}]}
    return pod(annotations, containers=[container], volumes=[secret_volume("files", secret)])


@pytest.mark.parametrize("more", [{}, {"verify": ":8080/pay"}])
def test_a_primary_pod_gets_what_the_original_gets(more):
    annotations = replacing("db", **more) | FLAGGER
    primary = injected(web("db-primary", annotations))
    assert primary == injected(web("db", annotations))
    assert injected(primary) == primary


def test_a_secret_that_only_has_such_a_name_stays_itself():
    assert "shop/db" not in str(injected(web("db-primary", replacing("db"))))
    assert "shop/db-primary" in str(injected(web("db-primary", replacing("db", "db-primary") | FLAGGER)))
    untracked = injected(web("db", replacing("db") | FLAGGER, from_key("B", "db-primary", "b")))
    assert from_key("B", "db-primary", "b") in untracked["spec"]["containers"][0]["env"]
