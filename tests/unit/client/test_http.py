"""Parsing responses and failed attempts. test_main.py tests the client against a real HTTPS server."""

import json
import ssl
from typing import Any

import pytest

from raftsafe.client.connection import Connection
from raftsafe.client.errors import REFUSED, UNAVAILABLE, USAGE, ClientError
from raftsafe.client.failures import failure_of, unavailable
from raftsafe.client.http import Answer, answer_of
from raftsafe.client.links import tls
from raftsafe.client.retries import Failure, Retries, Stop
from raftsafe.kube.transport.http import ProtocolError
from raftsafe.kube.transport.stream import NoRouteError
from raftsafe.model.errors import (
    LEVEL_TOO_LOW,
    UNKNOWN_KEY,
    UNKNOWN_QUERY,
    Rejected,
    Retry,
    SafeError,
    level_too_low,
)
from raftsafe.node.api import problems
from raftsafe.node.api.context import deadline_error

A = "https://a:1"


def problem(status: int, code: str, **headers: str) -> Answer | Failure:
    body = {"code": code, "detail": "because", "hint": "do this", "request_id": "r1"}
    return read(status, body, **headers)


def read(status: int, body: Any, **headers: str) -> Answer | Failure:
    return answer_of(status, headers, body if isinstance(body, bytes) else json.dumps(body).encode(), A)


def test_a_2xx_with_json_is_an_answer():
    answer = read(200, {"x": 1}, **{"raftsafe-stale": "true"})
    assert isinstance(answer, Answer) and answer.data == {"x": 1} and answer.stale
    answer = read(200, [])
    assert isinstance(answer, Answer) and not answer.stale


@pytest.mark.parametrize("status", [400, 401, 403, 404, 409, 410, 413])
def test_refusal_is_raised_with_the_message_of_the_node(status: int):
    with pytest.raises(ClientError) as caught:
        problem(status, "conflict")
    error = caught.value
    assert (error.exit_code, error.code, error.message, error.hint) == (REFUSED, "conflict", "because", "do this")


@pytest.mark.parametrize("status", [429, 500, 503])
def test_retryable_status_is_returned_as_a_failure(status: int):
    failure = problem(status, "no_quorum", **{"retry-after": "2"})
    assert isinstance(failure, Failure)
    assert (failure.kind, failure.code, failure.retry_after, failure.request_id) == ("answered", "no_quorum", 2.0, "r1")


@pytest.mark.parametrize("body", [b"<html>proxy</html>", b"", b"[]", b'"x"'])
def test_response_from_another_service_is_explained(body: bytes):
    assert isinstance(read(502, body), Failure)
    with pytest.raises(ClientError) as caught:
        read(302, body)
    assert caught.value.exit_code == REFUSED and caught.value.hint


def test_status_200_without_json_is_not_a_success():
    assert isinstance(read(200, b"<html>"), Failure)


@pytest.mark.parametrize("value", ["", "soon", "-1", "9" * 9, "1.5"])
def test_invalid_retry_after_is_ignored(value: str):
    failure = problem(503, "unavailable", **{"retry-after": value})
    assert isinstance(failure, Failure) and failure.retry_after == 0.0


def test_network_errors_are_classified_by_kind():
    refused = ConnectionRefusedError(111, "Connection refused")
    assert failure_of(refused, A, connected=False) == Failure("unreachable", A, "connection refused")
    for error in (TimeoutError("x"), ProtocolError("x"), OSError("x")):
        assert failure_of(error, A, connected=False).kind == "unreachable"
        assert failure_of(error, A, connected=True).kind == "lost"
    assert failure_of(ConnectionResetError(104, "reset"), A, connected=True).message == "connection lost"
    bad = ssl.SSLCertVerificationError(1, "certificate verify failed")
    bad.verify_message = "unable to get local issuer certificate"
    failure = failure_of(bad, A, connected=False)
    assert failure.kind == "untrusted" and "SAFE_CA_FILE" in failure.hint
    failure = failure_of(NoRouteError("refused", 403), A, connected=False)
    assert failure.message == "refused" and "raftsafe-connect" in failure.hint and not failure.no_kubelet


@pytest.mark.parametrize("error", [NoRouteError("away", 500), NoRouteError("away"), TimeoutError(), OSError()])
@pytest.mark.parametrize("connected", [False, True])
def test_a_port_forward_that_fails_blames_neither_rights_nor_settings(error, connected):
    hint = unavailable(Stop((failure_of(error, A, connected=connected, forwarded=True),))).hint
    assert "safe doctor" in hint and "SAFE_SERVER" not in hint and "raftsafe-connect" not in hint


@pytest.mark.parametrize("connected", [False, True])
def test_a_store_without_a_quorum_is_not_taken_for_a_wrong_setting(connected):
    hint = unavailable(Stop((failure_of(TimeoutError(), A, connected=connected),))).hint
    assert "quorum" in hint and "SAFE_SERVER" not in hint and ("URL" in hint) != connected


def test_failure_on_every_server_becomes_one_error():
    error = unavailable(Stop((Failure("unreachable", A, "connection refused"),)))
    assert error.exit_code == UNAVAILABLE and error.code == "unavailable" and "connection refused" in error.message
    error = unavailable(
        Stop((Failure("unreachable", A, "x"), Failure("answered", A, "no majority", "no_quorum", "wait")))
    )
    assert (error.exit_code, error.code, error.hint) == (UNAVAILABLE, "no_quorum", "wait")


def test_ca_file_without_a_certificate_is_refused(tmp_path):
    path = tmp_path / "ca.pem"
    path.write_text("nothing")
    with pytest.raises(ClientError) as caught:
        tls(Connection((A,), path, path))
    assert caught.value.exit_code == USAGE


def test_tls_context_requires_version_1_3():
    assert tls(Connection((A,), None, None)).minimum_version == ssl.TLSVersion.TLSv1_3  # type: ignore[arg-type]


def received(error: SafeError) -> ClientError:
    """What a caller gets when every node answers with this error."""
    answer = problems.to_response(error, "r1")
    try:
        return unavailable(Stop((read(answer.status, answer.body),)))
    except ClientError as refusal:
        return refusal


def test_a_subcode_does_not_depend_on_the_message_and_leaves_the_code():
    error = received(level_too_low("any words", "wait"))
    assert (error.code, error.subcode, error.exit_code) == ("unavailable", LEVEL_TOO_LOW, UNAVAILABLE)
    assert received(Rejected("any words", subcode=UNKNOWN_QUERY)).subcode == UNKNOWN_QUERY
    assert received(Rejected("any words", subcode=UNKNOWN_KEY)).subcode == UNKNOWN_KEY
    assert received(Rejected("any words")).subcode == ""


@pytest.mark.parametrize(
    "error", [Retry("the leader has changed").unsure(), deadline_error()], ids=["unsure", "deadline"]
)
def test_an_unknown_outcome_is_recognized_by_its_subcode(error: Retry):
    error.message = "any words"
    answer = problems.to_response(error, "r1")
    retries = Retries((A,), 0, 0.0, 1.0, patient=True)
    retries.next(0.0)
    retries.record(read(answer.status, answer.body))
    assert retries.next(2.0).unsure
