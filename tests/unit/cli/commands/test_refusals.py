"""What `safe` does with an unusable value, against a real admin API."""

import json

import pytest
import yaml

from raftsafe.cli.run import run

from ....fakes.certificates import issue

WHY = "shop/tls: the private key in tls.key does not match the certificate in tls.crt"
DECLARED = {"fields": {"tls.crt": {"file": "two.crt"}, "tls.key": {"file": "one.key"}}}
WRITES = [
    "put shop/tls --from-file tls.crt=two.crt --from-file tls.key=one.key",
    "patch shop/tls --from-file tls.crt=two.crt",
    "patch shop/tls --from-file tls.crt=two.crt --allow-empty",
    "apply -f secrets.json",
]


@pytest.fixture
def command(safe, server, monkeypatch, capsys, tmp_path):
    """Stores a matching pair. Returns a function that runs `safe`, checks its exit code, and returns its output."""
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)
    monkeypatch.chdir(tmp_path)
    files = {"one.crt": issue("one").crt, "one.key": issue("one").key, "two.crt": issue("two").crt}
    files |= {"placeholder": b"${PASSWORD}", "newline": b"\n", "empty.env": b"password=\n"}
    for name, more in {"secrets.json": {}, "allowed.json": {"allow-suspicious": True}}.items():
        files[name] = json.dumps({"secrets": {"shop/tls": DECLARED | more}}).encode()
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)

    def run_command(line, code=0):
        ended, output = run(line.split()), "".join(capsys.readouterr())
        assert ended == code, output
        return output

    run_command("put shop/tls --from-file tls.crt=one.crt --from-file tls.key=one.key")
    return run_command


@pytest.mark.parametrize("line", [*WRITES, f"{WRITES[0]} --canary", "apply -f secrets.json --dry-run"])
def test_mismatched_pair_is_refused_with_its_remedy(command, server, line):
    output = command(line, code=1)
    assert WHY in output and "together" in output and "--allow-suspicious" in output
    assert server.node.store.get("shop/tls").version == 1


@pytest.mark.parametrize("line", [*(f"{line} --allow-suspicious" for line in WRITES), "apply -f allowed.json"])
def test_allowed_pair_is_stored_without_a_warning(command, server, line):
    assert "warning" not in command(line)
    assert server.node.value("shop/tls")["tls.crt"] == issue("two").crt


def test_allowed_removal_reads_no_value(command, server):
    command("patch shop/tls --remove tls.key", code=1)
    command("patch shop/tls --remove tls.key --allow-suspicious")
    assert list(server.node.value("shop/tls")) == ["tls.crt"]


@pytest.mark.parametrize(
    ("source", "option"),
    [
        ("--file placeholder", "--allow-suspicious"),
        ("--file newline", "--allow-suspicious"),
        ("--file newline", "--allow-empty"),
    ],
)
def test_seal_refuses_before_the_value_is_in_git(command, source, option):
    assert "sealed:" not in command(f"seal shop/db {source}", code=1)
    assert yaml.safe_load(command(f"seal shop/db {source} {option}"))["spec"]["allowSuspicious"] is True


def test_seal_lets_an_empty_value_replace_another_only_on_request(command):
    assert "allowSuspicious" not in command("seal shop/db --from-env-file empty.env")
    assert "allowSuspicious" in command("seal shop/db --from-env-file empty.env --allow-empty")
    assert "allowSuspicious" not in command("seal shop/db --file one.key --allow-empty")
