"""Parsing SAFE_VERIFY. Each invalid value gets a one-line error that quotes it."""

import pytest

from raftsafe.model.kube import short_verify
from raftsafe.sidecar.settings import notify_rule
from raftsafe.sidecar.settings.notify_rule import ContainerRule, VerifyRule

URL = "http://127.0.0.1:8080/healthz"


def test_valid_verify_rule_is_parsed():
    assert notify_rule.parse_verify("") is None is notify_rule.parse_verify(" none ")
    assert notify_rule.parse_verify(f"http get {URL}") == VerifyRule("http", "GET", URL, 30.0, 1.0, 5.0)
    assert notify_rule.parse_verify(f"http POST {URL} within=90 delay=10 timeout=0.5") == VerifyRule(
        "http", "POST", URL, 90.0, 10.0, 0.5
    )


def test_rule_can_name_an_init_container():
    assert notify_rule.parse_verify("container check-key") == ContainerRule("check-key", None)
    assert notify_rule.parse_verify("container check-key watch=2m") == ContainerRule("check-key", 120)
    assert not notify_rule.asks_for_hold("container check-key")


@pytest.mark.parametrize(
    "text",
    [
        URL, f"GET {URL}", f"signal HUP {URL}", "http GET", "http GET /healthz", "http GET http://10.0.0.1/",
        f"http TRACE {URL}", f"http GET {URL} within=0", f"http GET {URL} within=3601", f"http GET {URL} retries=3",
        f"http GET {URL} timeout=nan", f"http GET {URL} within=5 within=6", f"http GET {URL} delay=30",
        "container", "container watch=0", "container Check", "container a b", "container a hold=yes",
        "container a within=5", "container a watch=-1", "container a watch=1 watch=2", f"container {'a' * 64}",
    ],
)  # fmt: skip
def test_invalid_verify_rule_is_refused(text):
    with pytest.raises(ValueError, match=r".") as caught:
        notify_rule.parse_verify(text)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(("option", "seconds"), [("", None), ("watch=0", 0), ("watch=2m", 120), ("watch=3600", 3600)])
def test_both_forms_take_the_watch(option, seconds):
    assert notify_rule.parse_verify(f"http GET {URL} {option}").watch == seconds
    assert notify_rule.parse_verify(short_verify.parse(f":web/healthz {option}").long_form(8080)).watch == seconds


@pytest.mark.parametrize("option", ["watch", "watch=", "watch=-1", "watch=3601", "watch=2h", "watch=no", "watch=nan"])
def test_invalid_watch_names_its_range(option):
    with pytest.raises(ValueError, match="watch must be 0 to 3600 seconds"):
        notify_rule.parse_verify(f"http GET {URL} {option}")
    with pytest.raises(ValueError, match="watch must be"):
        short_verify.parse(f":8080/ {option}")
