"""`safe` as a process against a real HTTPS server: its effects, output and exit codes."""

import json
import subprocess
import sys
from importlib.metadata import version

import pytest


@pytest.mark.parametrize(
    ("args", "code"),
    [
        (["get", "a/none"], "not_found"),
        (["put", "a/b", "--if-version", "7"], "conflict"),
        (["put", "a/b", "--if-version", "0"], "conflict"),
        (["delete", "a/none"], "not_found"),
        (["undelete", "a/b"], "conflict"),
    ],
)
def test_refusals_are_exit_code_1(safe, args, code):
    safe("put", "a/b", stdin=b"1")
    result = safe(*args, stdin=b"2")
    assert (result.code, result.text) == (1, "")
    first, second = result.error.splitlines()
    assert first.startswith("safe: ") and first.endswith(f"({code})") and second.startswith("hint: ")
    result = safe(*args, "--json", stdin=b"2")
    assert (result.code, result.text) == (1, "")
    assert json.loads(result.error)["error"]["code"] == code


@pytest.mark.parametrize(
    ("token", "code"),
    [("workload-token", "forbidden"), ("expired-token", "token_expired"), ("junk", "token_malformed")],
)
def test_invalid_tokens_are_refused(make_safe, server, token, code):
    result = make_safe(server.url, token=token)("list")
    assert result.code == 1 and f"({code})" in result.error and "hint: " in result.error
    assert token not in result.error


def test_settings_that_are_missing_are_exit_code_2(safe):
    for env in ({"SAFE_TOKEN_FILE": ""}, {"SAFE_TOKEN_FILE": "/nonexistent"}, {"SAFE_CA_FILE": "/nonexistent"}):
        result = safe("list", **env)
        assert result.code == 2 and "SAFE_" in result.error
    assert safe("list", SAFE_SERVER="http://localhost:1").code == 2


def test_json_option_prints_json(safe):
    written = json.loads(safe("put", "a/b", "--json", stdin=b"1").text)
    assert written["name"] == "a/b" and written["version"] == 1
    assert json.loads(safe("get", "a/b", "--json").text)["fields"] == [{"name": "value", "size": 1}]
    assert [one["name"] for one in json.loads(safe("list", "--json").text)["secrets"]] == ["a/b"]
    assert json.loads(safe("grant", "a/b", "a/x", "--json").text)["name"] == "a/b"
    status = json.loads(safe("status", "--json").text)
    assert status["quorum"] is True and status["nodes"][0]["node"] == "safe-0" and status["unreachable"] == []
    assert json.loads(safe("sidecars", "--json").text) == {"sidecars": [], "unreachable": []}


def test_version_and_help_are_printed(safe):
    assert safe("--version").text == f"safe {version('raftsafe')}\n"
    for args in (["--help"], ["put", "-h"], ["list", "--help"]):
        result = safe(*args, SAFE_SERVER="")
        assert result.code == 0 and result.text.startswith("Usage: safe")
    assert "--reveal writes the value" in safe("get", "--help").text


def test_no_arguments_show_the_help_and_are_usage(safe):
    result = safe()
    assert result.code == 2 and "Usage: safe" in result.error + result.text


def test_mistyped_command_gets_a_suggestion(safe):
    result = safe("lst")
    assert result.code == 2 and "did you mean `safe list`?" in result.error
    assert "there is no such command (usage)" in safe("hunter2hunter2").error and safe("--help").code == 0


def test_invalid_namespace_is_refused_before_any_request(safe, server):
    for args in (["list", "--namespace", "D_"], ["explain", "a/x", "--namespace", "D_"]):
        result = safe(*args)
        assert result.code == 2 and "expected a namespace name" in result.error


def test_the_namespace_of_the_store_is_not_that_of_a_secret(safe):
    result = safe("--store-namespace", "demo", "list", SAFE_SERVER="", SAFE_TOKEN_FILE="", SAFE_CA_FILE="")
    assert result.code == 2 and "no kubeconfig" in result.error and "`list --namespace" in result.error


@pytest.mark.parametrize(
    ("line", "extra"), [("", "cli"), ("list -n dev", "cli"), ("dev", "dev"), ("chaos local", "dev")]
)
def test_a_missing_package_is_one_line(safe, line, extra):
    script = "import sys; sys.modules['click'] = None; from raftsafe.cli.__main__ import main; main()"
    command = [sys.executable, "-c", script, *line.split()]
    done = subprocess.run(command, env=safe.env, capture_output=True, timeout=60, check=False)
    assert done.returncode == 1
    assert done.stderr.decode() == f"safe: the click package is missing; install raftsafe[{extra}]\n"


def test_settings_of_a_real_store_never_fall_back_to_a_dev_one(safe, server):
    env = {key: value for key, value in safe.env.items() if key != "SAFE_SERVER"}
    done = subprocess.run(
        [sys.executable, "-m", "raftsafe.cli", "list"], env=env, capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 2 and b"SAFE_SERVER is not" in done.stderr
