"""The API server's reason for a refusal is text that anybody's webhook can choose."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.kube import status as api_status
from raftsafe.kube.errors import ForbiddenError, UnavailableError

from .scripted_server import response, scripted

__all__ = ["scripted"]  # fixtures

WEB = "/apis/apps/v1/namespaces/secrets/deployments/web"


def status(message, **more):
    return json.dumps({"kind": "Status", "message": message, **more}).encode()


@pytest.mark.parametrize("code", [400, 401, 403, 404, 409, 413, 422, 429, 500])
def test_a_denied_write_raises_with_the_reason_whatever_its_status(scripted, code):
    scripted.script = [response(code, status("a freeze\nuntil Monday"))]
    api = scripted.api
    for write in (api.patch, api.replace, api.create, lambda path, _: api.delete(path)):
        with pytest.raises((ForbiddenError, UnavailableError), match=f"status {code}: a freeze until Monday$"):
            write(WEB, {})


@pytest.mark.parametrize(("code", "reason"), [(404, "NotFound"), (409, "Conflict")])
def test_a_missing_or_changed_object_is_no_denial(scripted, code, reason):
    scripted.script = [response(code, status("it has changed", reason=reason))]
    assert scripted.api.patch(WEB, {}) is None
    scripted.script = [response(code, status('admission webhook "w" denied the request: frozen', reason=reason))]
    with pytest.raises((ForbiddenError, UnavailableError), match="frozen"):
        scripted.api.patch(WEB, {})


@pytest.mark.parametrize("code", [400, 403, 422, 500])
@pytest.mark.parametrize("path", ["/secrets?limit=1", "/namespaces/a/secrets", "/namespaces/a/secrets/b"])
def test_the_reason_for_a_secret_is_never_quoted(scripted, code, path):
    scripted.script = [response(code, status("invalid value: hunter2"))]
    with pytest.raises((ForbiddenError, UnavailableError), match=f"status {code}$"):
        scripted.api.create(f"/api/v1{path}", {})


def test_a_refusal_holds_if_its_body_is_cut_off(scripted):
    scripted.script = [response(403, status("a freeze"))[:-5]]
    with pytest.raises(ForbiddenError, match=r"status 403$"):
        scripted.api.get(WEB)


@given(st.text(), st.integers(1, 2000), st.text())
def test_any_message_becomes_one_short_printable_line(message, repeats, cause):
    reason = api_status.reason(WEB, status(message * repeats, details={"causes": [{"message": cause}]}))
    assert reason.isprintable() and len(reason) <= api_status.MAX_REASON_CHARS


@given(st.binary() | st.sampled_from([b'{"message": "x"}', status(7), b'{"a":' * 9999, b'{"message": "\xff"}']))
def test_any_other_body_has_no_reason(body):
    assert api_status.reason(WEB, body) == ""
