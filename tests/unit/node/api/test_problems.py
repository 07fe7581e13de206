"""How errors become HTTP responses."""

import ast
import json
from pathlib import Path

import pytest
from aiohttp import web

from raftsafe import node
from raftsafe.model.errors import Fatal, Rejected, Retry, SafeError
from raftsafe.node.api import problems


def body(response: web.Response) -> dict:
    assert response.content_type == "application/problem+json"
    return json.loads(response.body)


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (Rejected("m"), 400),
        (Rejected("m", code="unauthenticated"), 401),
        (Rejected("m", code="token_expired"), 401),
        (Rejected("m", code="token_of_a_later_version"), 401),
        (Rejected("m", code="forbidden"), 403),
        (Rejected("m", code="not_found"), 404),
        (Rejected("m", code="method_not_allowed"), 405),
        (Rejected("m", code="conflict"), 409),
        (Rejected("m", code="key_reused"), 422),
        (Rejected("m", code="deleted"), 410),
        (Rejected("m", code="too_large"), 413),
        (Rejected("m", code="new_code"), 400),
        (Retry("m", code="too_many_requests"), 429),
        (Retry("m", code="no_quorum"), 503),
        (Retry("m"), 503),
        (Retry("m", code="sealed"), 503),
        (Retry("m", code="new_code"), 503),
        (Fatal("m"), 500),
        (SafeError("m"), 500),
    ],
)
def test_error_maps_to_its_http_status(error: SafeError, status: int):
    answer = problems.to_response(error, "r1")
    data = body(answer)
    assert answer.status == data["status"] == status
    assert set(data) == {"type", "title", "status", "detail", "code", "hint", "request_id"}
    assert data["request_id"] == "r1" and data["title"]
    if status == 500:
        assert data["code"] == "internal" and data["detail"] != "m" and "r1" in data["hint"]
    else:
        assert data["code"] == error.code and data["detail"] == "m"
    assert ("Retry-After" in answer.headers) == (status in (429, 503))
    assert ("WWW-Authenticate" in answer.headers) == (status == 401)


def test_retry_after_is_whole_seconds_and_never_zero():
    for after, header in ((0.0, "1"), (0.2, "1"), (1.0, "1"), (1.2, "2")):
        assert problems.to_response(Retry("m", after=after), "r").headers["Retry-After"] == header


def test_aiohttp_errors_are_converted():
    assert problems.from_http(web.HTTPNotFound()).code == "not_found"
    wrong = problems.from_http(web.HTTPMethodNotAllowed("POST", ["GET", "PUT"]))
    answer = problems.to_response(wrong, "r")
    assert (answer.status, answer.headers["Allow"]) == (405, "GET,PUT") and "PUT" in body(answer)["hint"]
    assert "Allow" not in problems.to_response(Rejected("m"), "r").headers
    assert problems.from_http(web.HTTPRequestEntityTooLarge(1, 2)).code == "too_large"
    assert problems.status_of(problems.from_http(web.HTTPBadRequest(reason="quoted"))) == 400
    assert problems.status_of(problems.from_http(web.HTTPInternalServerError(reason="quoted"))) == 500


def test_store_rejections_become_matching_errors():
    assert isinstance(problems.from_result("conflict", "m", "h"), Rejected)
    assert isinstance(problems.from_result("unavailable", "m", "h"), Retry)


def test_every_code_has_a_default_hint():
    assert set(problems.HINTS) == set(problems.STATUS) - {"internal"} and all(problems.HINTS.values())
    assert set(problems.TITLES) == set(problems.STATUS)
    for error in (Rejected("m"), Rejected("m", code="token_x"), Rejected("m", code="new"), Retry("m")):
        assert body(problems.to_response(error, "r"))["hint"]
    assert body(problems.to_response(Rejected("m", hint="h"), "r"))["hint"] == "h"


@pytest.mark.parametrize("folder", ["api", "tokens"])
def test_every_api_rejection_has_its_own_hint(folder: str):
    found = 0
    for path in (Path(node.__file__).parent / folder).glob("*.py"):
        for call in ast.walk(ast.parse(path.read_text())):
            if isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and call.func.id in ("Rejected", "Retry"):
                found += 1
                hints = [keyword.value for keyword in call.keywords if keyword.arg == "hint"]
                assert hints and not (isinstance(hints[0], ast.Constant) and not hints[0].value), (path, call.lineno)
    assert found > 10


def test_hint_names_the_cli_option_for_a_json_key():
    hint = body(problems.to_response(Rejected("expires_ms is not after not_before_ms", hint="give both"), "r"))["hint"]
    assert hint.startswith("give both (with `safe`: --expires") and "--not-before" in hint and "--if-v" not in hint
    assert "--if-version" in problems.hint_of(Rejected("m", hint="only with if_version 0"))


@pytest.mark.parametrize("done", [0, 1])
async def test_grants_request_reports_losing_quorum_halfway(api, done):
    await api.call("PUT", "/v1/secrets/a/b", {"fields": {"value": "dg=="}, "grants": ["a/old"]})
    api.node.raft.quorum_until = api.node.raft.index + done
    answer = await api.call("POST", "/v1/secrets/a/b/grants", {"add": ["a/new"], "remove": ["a/old"]})
    assert answer.code == "no_quorum"
    assert (
        ("may have been applied" in answer.json["hint"]) == ("a/new" in api.node.store.get("a/b").grants) == bool(done)
    )
