"""Durations, patterns and rotation settings in commands and in doctor, against a real admin API."""

from types import SimpleNamespace

import pytest
import yaml

from raftsafe.cli.doctor.checks.rotations import rotations
from raftsafe.cli.run import run
from raftsafe.model.api.answers import Secret
from raftsafe.model.levels import Level

from ....fakes.answers import made

NAME = "payments/db"


@pytest.fixture
def command(safe, server, monkeypatch, capsys):
    """Runs `safe`, checks its exit code, and returns all of its output."""
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)

    def run_command(line, code=0):
        ended, output = run(line.split()), "".join(capsys.readouterr())
        assert ended == code, output
        return output

    return run_command


@pytest.fixture
def apply(command, tmp_path):
    """Applies a file that declares one generated field and the given keys."""

    def apply_file(keys, pattern="bytes:32", options=""):
        path = tmp_path / "secrets.yaml"
        path.write_text(yaml.safe_dump({"secrets": {NAME: {"fields": {"key": {"generate": pattern}}, **keys}}}))
        return command(f"apply -f {path} {options}")

    return apply_file


def test_options_accept_go_durations(command, server):
    command(f"put {NAME} --generate --rotate-every 720h0m0s --overlap 1h30m --timeout 1m30s")
    attributes = server.node.store.get(NAME).attributes
    assert (attributes.rotate_every, attributes.overlap) == ("30d", "90m")


def test_duration_is_rounded_up_to_seconds(command, server):
    command(f"put {NAME} --generate --overlap 1.5s")
    assert server.node.store.get(NAME).attributes.overlap == "2s"


@pytest.mark.parametrize("options", ["", "--dry-run", "--dry-run=client"])
@pytest.mark.parametrize("period", ["720h", "720h0m0s", "30d"])
def test_apply_of_an_equal_duration_is_unchanged(apply, period, options):
    apply({"rotate-every": "720h"})
    assert "unchanged" in apply({"rotate-every": period}, options=options)
    assert "unchanged" not in apply({"rotate-every": "720h1m"}, options=options)


@pytest.mark.parametrize("verb", ["put", "patch", "seal"])
def test_command_warns_about_literal_syntax(command, verb):
    command(f"put {NAME} --field key --generate")
    output = command(f"{verb} {NAME} --generate key=^[a-z]{{32}} --rotate-every 1h")
    assert "uses ^ literally" in output
    assert "warning" not in command(f"{verb} {NAME} --generate key=base64:32 --rotate-every 2h --expires never")


@pytest.mark.parametrize("options", ["", "--dry-run"])
def test_apply_warns_about_literal_syntax(apply, options):
    output = apply({"rotate-every": "30d"}, "([a-z]{32})", options)
    assert "uses ( ) literally" in output


def findings(**settings):
    secret = made(Secret, name=NAME, **settings)
    return [(each.level, each.what) for each in rotations(SimpleNamespace(generated=[secret], sidecars=(), now_ms=0))]


@pytest.mark.parametrize(
    ("settings", "level", "words"),
    [
        ({"generate": {"key": "[^a]{32}"}, "misgenerated": ("key",)}, "warn", f"generated {NAME} (key) from"),
        ({"generate": {"key": "[^a]{32}"}, "misgenerated": ()}, "ok", "no rotation"),
        ({"generate": {"key": "[^a]{32}"}}, "skipped", "raftsafe-revealer"),
        ({"generate": {"key": "[^ -~]{32}"}, "misgenerated": ()}, "warn", "is not valid"),
        ({"generate": {"key": "^[a-z]{32}"}}, "warn", "used literally"),
        ({"generate": {"key": "bytes:32"}, "rotate_every": "1s", "expires_ms": 5000}, "warn", "extend the expiry"),
    ],
)
def test_doctor_reports_patterns_values_and_settings(settings, level, words):
    ((found_level, what),) = findings(**settings)
    assert found_level == level and words in what


@pytest.mark.parametrize("pattern", ["[^a]{32}", "base64:32"])
@pytest.mark.level(Level.SECRET_ROTATION)
def test_a_pattern_that_an_old_store_misreads_is_not_sent(safe, server, monkeypatch, capsys, audited, pattern):
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)
    assert run(["put", NAME, "--generate", f"key={pattern}", "--rotate-every", "1d"]) == 1
    assert "upgrade the store" in capsys.readouterr().err
    assert "admin.secret.put" not in [line["event"] for line in audited]


@pytest.mark.parametrize("options", ["--dry-run", "--dry-run=client"])
def test_preview_names_a_new_applier_and_not_the_validity_window(apply, options):
    apply({"overlap": "1h"})
    output = apply({"overlap": "1h", "applier": "payments/db-applier"}, options=options)
    assert "applier set" in output and "validity window" not in output
    assert "validity window changed" in apply({"expires": "2100-01-01T00:00:00Z"}, options=options)
