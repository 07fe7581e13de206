"""Reason codes do not change by accident, because scripts match on them."""

from collections import Counter

import pytest

from raftsafe.sidecar.wire import messages, reasons


def test_reason_codes_are_stable():
    words = {value for name, value in vars(reasons).items() if name.isupper() and isinstance(value, str)}
    words -= {reasons.UNRESOLVED, reasons.TIMED_OUT}  # parts of messages, and no codes
    assert words == {reason.code for reason in reasons.TABLE}
    assert words == {
        "invalid", "not_found", "not_granted", "not_yet_valid", "expired", "deleted", "sealed", "no_quorum",
        "unavailable", "volume_full", "too_large", "conflict", "unauthenticated", "forbidden", "too_many_requests",
        "token_malformed", "token_expired", "token_not_yet_valid", "token_audience", "token_issuer",
        "token_signature", "token_key_unknown", "token_subject", "token_unbound", "token_revoked", "version", "no_space", "write_failed", "render_failed",
        "not_placed", "behind", "waiting_for_applier", "not_current", "canary_wait",
        "method_not_allowed", "key_reused", "internal", "token_rejected", "ahead", "stale", "disconnected",
        "NotInjected", "RestartsOff", "RestartDue", "NotRestarted", "NotifyFailed", "NotWell",
    }  # fmt: skip


def test_only_five_reasons_remove_a_secret():
    assert {"deleted", "not_granted", "expired", "not_yet_valid", "not_found"} == reasons.GONE


def test_only_one_code_has_two_entries():
    assert [code for code, count in Counter(each.code for each in reasons.TABLE).items() if count > 1] == ["behind"]


def test_every_api_reason_has_its_texts():
    assert reasons.TITLES.keys() == reasons.STATUS.keys()
    assert reasons.HINTS.keys() == reasons.STATUS.keys() - {reasons.INTERNAL}


def test_an_event_has_its_note():
    assert reasons.NOTES.keys() == reasons.EVENTS.keys()


def test_every_removal_reason_has_its_texts():
    assert reasons.REMEDIES.keys() == reasons.GONE | {reasons.APPLIER}
    assert reasons.DENIED.keys() == reasons.GONE | {
        reasons.NOT_CURRENT,
        reasons.SEALED,
        reasons.TOO_LARGE,
        reasons.APPLIER,
    }
    for reason in reasons.DENIED.values():
        assert 0 < len(f"{'a' * 317}: {reason}") <= messages.MAX_TEXT


@pytest.mark.parametrize(
    ("code", "event"),
    [
        ("no_space", "VolumeFull"),
        ("disconnected", "SidecarNotConnected"),
        ("not_granted", "SecretNotGranted"),
        ("not_yet_valid", "SecretNotYetValid"),
        ("of_a_newer_node", "SecretOfANewerNode"),
    ],
)
def test_event_reason_is_derived_from_the_code(code: str, event: str):
    assert reasons.event(code) == event
