"""Which names can become paths."""

import pytest

from raftsafe.sidecar.wire import names


@pytest.mark.parametrize("name", ["a/b", "shop/db", "a-1/b.c-d", "x" * 63 + "/" + "y" * 253, "0/0"])
def test_valid_secret_names_are_accepted(name):
    assert names.is_secret(name)


@pytest.mark.parametrize(
    "name",
    ["", "/", "a", "a/", "/b", "a/b/c", "A/b", "a/B", "-a/b", "a-/b", "a/.b", "a/b.", "a/b..c", "a/../b", "../a"],
)
def test_invalid_secret_names_are_refused(name):
    assert not names.is_secret(name)


@pytest.mark.parametrize("name", ["a/b\n", "a/b\0", "x" * 64 + "/b", "a/" + "y" * 254, "a.b/c", "a/é", "@a/b", "a/b "])
def test_lookalike_secret_names_are_refused(name):
    assert not names.is_secret(name)


@pytest.mark.parametrize("name", ["value", "tls.crt", "A", "0", "a_b-C", "x" * 253])
def test_valid_field_names_are_accepted(name):
    assert names.is_field(name) and names.is_first_field(name)


@pytest.mark.parametrize("name", [".a", ".dockerconfigjson", "_a", "-a", "a..b", ".a..", "." + "x" * 252])
def test_newer_field_names_are_not_accepted_by_the_first_release(name):
    assert names.is_field(name) and not names.is_first_field(name)


@pytest.mark.parametrize(
    "name", ["", ".", "..", "..data", "..a", "a/b", "a\n", "a\0", "x" * 254, "." + "x" * 253, "é", ".\n"]
)
def test_invalid_field_names_are_refused(name):
    assert not names.is_field(name) and not names.is_first_field(name)


def test_a_namespace_is_a_dns_label():
    assert names.is_namespace("a-b") and not names.is_namespace("a.b") and not names.is_namespace("a-")
