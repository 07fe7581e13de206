"""Parsing SAFE_NOTIFY. Each invalid value gets a one-line error that quotes it."""

import pytest

from raftsafe.sidecar.settings import notify_rule
from raftsafe.sidecar.settings.notify_rule import NotifyRule


def test_valid_notify_rule_is_parsed():
    assert notify_rule.parse("") is None is notify_rule.parse(" none ")
    assert notify_rule.parse("signal HUP nginx") == NotifyRule("signal", "HUP", "nginx")
    assert notify_rule.parse("signal SIGusr1 /run/shared/app.pid debounce=2") == NotifyRule(
        "signal", "USR1", "/run/shared/app.pid", debounce=2.0
    )
    assert notify_rule.parse("signal HUP nginx spread=60").spread == 60.0
    assert notify_rule.parse("http put http://localhost:8080/a?b=1 timeout=0.5 retries=0 first=yes") == NotifyRule(
        "http", "PUT", "http://localhost:8080/a?b=1", timeout=0.5, retries=0, first=True
    )
    assert notify_rule.parse("restart debounce=20") == NotifyRule("restart", "", "", debounce=20.0, retries=0)


@pytest.mark.parametrize(
    "text",
    [
        "nginx", "signal HUP", "signal KILL nginx", "signal HUP ../x", "signal 1 nginx", "mail a b", "http GET /reload",
        "http GET https://127.0.0.1/", "http GET http://10.0.0.1/", "http GET http://example.com/",
        "http GET http://127.0.0.1.example.com/", "http GET http://user@127.0.0.1/", "http GET http://[::2]/",
        "http GET http://127.0.0.1:0/", "http GET http://127.0.0.1:65536/", "http GET http://127.1/",
        "http GET http://0.0.0.0/", "http GET http://169.254.169.254/latest", "http TRACE http://127.0.0.1/",
        "http GET http://127.0.0.1/\x7f", "http GET http://localhost.:80/", "http GET http://[::ffff:10.0.0.1]/",
        "signal HUP a retries=11", "signal HUP a debounce=0", "signal HUP a debounce=61", "signal HUP a debounce=nan",
        "signal HUP a spread=3601", "signal HUP a spread=x", "signal HUP a first=maybe", "signal HUP a x=1", "signal HUP a retries=1 retries=2", "signal HUP a timeout=-1",
        "restart first=yes", "restart now", "restart retries=1", "restart spread=9", "Restart",
    ],
)  # fmt: skip
def test_invalid_notify_rule_is_refused(text):
    with pytest.raises(ValueError, match=r".") as caught:
        notify_rule.parse(text)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("url", "found"),
    [
        ("http://127.0.0.1:8080/x", (("127.0.0.1",), 8080, "/x")),
        ("http://127.9.9.9", (("127.9.9.9",), 80, "/")),
        ("http://[::1]:81/a?b", (("::1",), 81, "/a?b")),
        ("http://localhost/", (("127.0.0.1", "::1"), 80, "/")),
    ],
)
def test_only_loopback_urls_are_accepted_and_localhost_is_not_resolved(url, found):
    assert notify_rule.parse_loopback_url(url) == found
