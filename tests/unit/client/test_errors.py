"""The CLI's error type."""

from raftsafe.client.attributes import with_option_names
from raftsafe.client.errors import DONE, REFUSED, UNAVAILABLE, USAGE, ClientError, usage


def test_exit_codes_are_the_documented_ones():
    assert (DONE, REFUSED, USAGE, UNAVAILABLE) == (0, 1, 2, 3)


def test_usage_error_has_the_usage_exit_code():
    error = usage("it is wrong", "do this")
    assert (error.code, error.exit_code, error.hint) == ("usage", USAGE, "do this")


def test_json_error_includes_every_field():
    error = ClientError("m", code="conflict", exit_code=REFUSED, hint="h", request_id="r")
    assert error.as_json() == {
        "error": {"code": "conflict", "message": "m", "hint": "h", "request_id": "r", "exit_code": 1}
    }


def test_keys_of_a_request_become_options():
    assert with_option_names("expires_ms is not after not_before_ms") == "--expires is not after --not-before"
    assert with_option_names("secret number 2: if_version is wrong", "") == "secret number 2: if-version is wrong"
    assert with_option_names("add ?consistency=local (safe: --local) to read") == "add --local to read"
    assert with_option_names("name a time to come (with `safe`: --expires, in a file expires)") == "name a time to come"
    assert with_option_names("there is no secret a/expires_ms_x") == "there is no secret a/expires_ms_x"
