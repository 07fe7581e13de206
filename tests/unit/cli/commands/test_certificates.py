"""What `safe` prints about a certificate with another key, against a real admin API."""

import pytest

from raftsafe.cli.run import run

from ....fakes.certificates import issue

WHY = "the private key in tls.key does not match the certificate in tls.crt"
DECLARED = "secrets: {shop/tls: {canary: true, fields: {tls.crt: {file: two.crt}, tls.key: {file: one.key}}}}"


@pytest.fixture
def command(safe, server, monkeypatch, capsys, tmp_path):
    """Stores a matching pair. Returns a function that runs `safe`, checks its exit code, and returns its output."""
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)
    monkeypatch.chdir(tmp_path)
    files = {"one.crt": issue("one").crt, "one.key": issue("one").key, "two.crt": issue("two").crt}
    for name, content in (files | {"secrets.yaml": DECLARED.encode()}).items():
        (tmp_path / name).write_bytes(content)

    def run_command(line, code=0):
        ended, output = run(line.split()), "".join(capsys.readouterr())
        assert ended == code, output
        return output

    assert "warning" not in run_command("put shop/tls --from-file tls.crt=one.crt --from-file tls.key=one.key")
    return run_command


@pytest.mark.parametrize(
    "line",
    [
        "put shop/tls --from-file tls.crt=two.crt --from-file tls.key=one.key --json",
        "patch shop/tls --from-file tls.crt=two.crt",
        "apply -f secrets.yaml",
        "apply -f secrets.yaml --dry-run",
    ],
)
def test_write_of_a_mismatched_pair_prints_a_warning(command, line):
    assert f"warning: shop/tls: {WHY}" in command(line, code=int(line == "apply -f secrets.yaml"))


def test_rollout_status_fails_with_the_reason_after_a_mismatched_canary(command):
    output = command("put shop/tls --from-file tls.crt=two.crt --from-file tls.key=one.key --canary", code=1)
    assert "version 2 was stored and undone by version 3" in output and "no running pod uses" not in output
    assert WHY in command("rollout status shop/tls", code=1)


def test_apply_shows_an_undone_write_as_undone(command):
    output = command("apply -f secrets.yaml", code=1)
    assert ["shop/tls", "2", "undone"] in [line.split() for line in output.splitlines()]
    assert "the previous value, as version 3" in output
