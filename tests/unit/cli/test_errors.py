"""How errors are printed."""

import json

from raftsafe.cli.printing import print_error
from raftsafe.client.errors import ClientError


def test_errors_go_to_standard_error(capsys):
    error = ClientError("it is not so", code="conflict", exit_code=1, hint="look", request_id="r1")
    print_error(error, as_json=False)
    print_error(error, as_json=True)
    captured = capsys.readouterr()
    assert captured.out == ""
    first, second, third = captured.err.splitlines()
    assert (first, second) == ("safe: it is not so (conflict)", "hint: look")
    assert json.loads(third)["error"] == {
        "code": "conflict",
        "message": "it is not so",
        "hint": "look",
        "request_id": "r1",
        "exit_code": 1,
    }
