"""The output of `safe explain`. The store's tests cover the access decisions."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from raftsafe.cli import options
from raftsafe.cli.commands.grants import explain
from raftsafe.client.http import Answer, Client

YES = {"secret": "pay/db", "version": 3, "allowed": True, "code": "", "rule": "pay/*", "wildcard": True}
NO = {"secret": "pay/x", "version": 0, "allowed": False, "code": "not_found", "rule": "", "wildcard": False}


class Canned(Client):
    connection = SimpleNamespace(tunnel=None)

    def __init__(self, data: dict[str, Any]) -> None:
        self.data, self.asked = data, []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def read(self, path, params, patient):
        self.asked.append((path, params))
        return Answer(self.data, True, "https://a")


def run(monkeypatch, verdicts, *arguments, total=None):
    data = {"workload": "pay/api", "verdicts": verdicts, "total": len(verdicts) if total is None else total}
    client = Canned(data)
    monkeypatch.setattr(options, "client", lambda timeout: client)
    return CliRunner().invoke(explain, list(arguments)), client.asked


def test_explain_prints_a_table_with_reasons_and_hints(monkeypatch):
    verdicts = [{**YES, "detail": "granted by pay/*", "hint": ""}, {**NO, "detail": "there is none", "hint": "put it"}]
    done, asked = run(monkeypatch, verdicts, "pay/api", total=7)
    assert done.exit_code == 0 and asked == [("/v1/explain/pay/api", {})]
    assert "granted by pay/*" in done.output and "NO" in done.output and "there is none (not_found)" in done.output
    assert "hint: put it" in done.output and "5 more" in done.output and "out of date" in done.output


def test_explain_sends_its_arguments_in_the_query(monkeypatch):
    _, asked = run(monkeypatch, [], "pay/api", "pay/db", "--local")
    assert asked == [("/v1/explain/pay/api", {"secret": "pay/db", "consistency": "local"})]
    done, asked = run(monkeypatch, [], "pay/api", "--namespace", "pay")
    assert asked == [("/v1/explain/pay/api", {"namespace": "pay"})]
    assert "no secret is granted to the workload pay/api in namespace pay" in done.output


def test_explain_prints_json(monkeypatch):
    done, _ = run(monkeypatch, [], "pay/api", "--json")
    assert json.loads(done.stdout)["verdicts"] == []


@pytest.mark.parametrize(
    "arguments", [["pay/*"], ["pay"], ["pay/api", "db"], ["pay/api", "pay/db", "--namespace", "pay"], []]
)
def test_invalid_explain_arguments_are_usage_errors(monkeypatch, arguments):
    done, asked = run(monkeypatch, [], *arguments)
    assert done.exit_code == 2 and asked == []
