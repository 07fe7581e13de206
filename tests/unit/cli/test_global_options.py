"""Every command honors each option that selects a store, or says that it does not."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftsafe.cli.group import safe as root
from raftsafe.cli.run import run
from raftsafe.client import tunnel
from raftsafe.client.connection import ClusterOptions
from raftsafe.client.errors import usage
from raftsafe.dev import run as dev_run
from raftsafe.dev.chaos import local
from raftsafe.node.audit.chain import Chain

OPTIONS = {
    "context": ("--context", "SAFE_CONTEXT", "prod"),
    "namespace": ("--store-namespace", "SAFE_NAMESPACE", "other"),
    "account": ("--as-service-account", "SAFE_AS_SERVICEACCOUNT", "ci/deployer"),
}
"""Field of ClusterOptions -> option, variable, sample value."""
_OF_ONE_SECRET = ("put", "patch", "get", "history", "rollback", "rotate", "delete", "undelete", "seal")
CONNECTING = {
    **dict.fromkeys(
        (*_OF_ONE_SECRET, "rollout promote", "rollout resume", "rollout status", "rollout undo", "explain"), "a/b"
    ),
    **dict.fromkeys(("list", "status", "sidecars", "doctor", "recover", "keys status", "quota list"), ""),
    "apply": "-f secrets.yaml",
    "move": "a/b -- helm upgrade web chart",
    "run": "a/b -- true",
    "purge": "a/b --yes",
    "grant": "a/b a/c",
    "revoke": "a/b a/c",
    "audit exposure": "--secret a/b audit.log",
    "backup keygen": "new.key",
    "backup save": "new.backup",
    "backup verify": "backup",
    "backup restore": "backup",
    "replace": "safe-0",
    "keys kms": "on",
    "keys retire": "root",
    "keys rotate": "root",
    "quota set": "a --secrets 1",
    "quota unset": "a",
    "chaos pods": "--namespace other",
}
"""Commands that contact a cluster, with the arguments that they require."""
LOCAL = {"install": "", "images": "", "dev": "", "chaos local": "", "audit verify": "audit.log --audit-key audit.key"}


def commands(group: click.Group = root, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    ctx = click.Context(group)
    for name in group.list_commands(ctx):
        command = group.get_command(ctx, name)
        yield from (
            commands(command, f"{prefix}{name} ") if isinstance(command, click.Group) else [(prefix + name, command)]
        )


def words(command: str, *more: str) -> list[str]:
    """Return a command line, with more options before any `--`."""
    own, separator, rest = (CONNECTING | LOCAL)[command].partition(" -- ")
    return [*f"{command} {own}".split(), *more, *(separator + rest).split()]


@pytest.fixture
def opened(monkeypatch, files) -> list[ClusterOptions]:
    """Record the cluster that a command opens, and stop it there. Local commands start no processes."""
    clusters: list[ClusterOptions] = []

    def open_kubeconfig(_path, cluster):
        clusters.append(cluster)
        raise usage("stopped by the test")

    def stop(*_):
        raise usage("stopped by the test")

    for name, data in files.items():
        Path(name).write_bytes(data)
    for variable in ("SAFE_SERVER", "SAFE_TOKEN_FILE", "SAFE_CA_FILE", *(row[1] for row in OPTIONS.values())):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("KUBECONFIG", "kubeconfig")
    monkeypatch.setattr(tunnel, "open_kubeconfig", open_kubeconfig)
    monkeypatch.setattr(dev_run, "until_stopped", stop)
    monkeypatch.setattr(local, "run", stop)
    monkeypatch.setattr(subprocess, "run", lambda words, **_: subprocess.CompletedProcess(words, 0))
    return clusters


@pytest.fixture
def files(request) -> dict[str, bytes]:
    """Return the files that the commands read before they connect."""
    chain = Chain("safe-0.a", b"k" * 32)
    log = "".join(chain.add(json.dumps({"event": event})) + "\n" for event in ("audit.begin", "audit.end"))
    found = {"secrets.yaml": b"secrets: {a/b: {value: x}}", "audit.log": log.encode(), "audit.key": b"6b" * 32}
    if "backup" in request.node.name:
        safe = request.getfixturevalue("safe")
        safe("backup", "keygen", "-")
        found["backup"] = safe("backup", "save", "-").out
    return found


def test_every_command_and_every_global_option_is_covered():
    assert dict(commands()).keys() == CONNECTING.keys() | LOCAL.keys()
    assert {option.name for option in root.params} == {"version", *OPTIONS}


@pytest.mark.parametrize("command", CONNECTING)
def test_a_command_opens_the_cluster_that_an_option_or_a_variable_names(opened, monkeypatch, command):
    for field, (option, variable, value) in OPTIONS.items():
        for in_variable, before in ((value, []), ("", [option, value]), (f"{value}-2", [option, value])):
            opened.clear()
            with monkeypatch.context() as scope:
                scope.setenv(variable, in_variable)
                run([*before, *words(command)])
            assert {getattr(cluster, field) for cluster in opened} == {value}


@pytest.mark.parametrize("command", LOCAL)
@pytest.mark.parametrize("field", OPTIONS)
def test_a_local_command_says_that_it_ignores_an_option(opened, capsys, command, field):
    option, _, value = OPTIONS[field]
    run([option, value, *words(command)])
    out, error = capsys.readouterr()
    if (command, field) == ("install", "namespace"):
        assert "namespace: other" in out and not error
    else:
        assert "ignores --" in error or "the context prod has no effect" in error
    assert not opened


def test_install_warns_that_the_context_variable_does_not_reach_kubectl(opened, monkeypatch, capsys):
    monkeypatch.setenv("SAFE_CONTEXT", "prod")
    assert run(["install"]) == 0 and "kubectl --context" in capsys.readouterr().err


@pytest.mark.parametrize("command", [*CONNECTING, *LOCAL])
def test_a_global_option_after_the_command_is_refused(opened, capsys, command):
    own = {word for option in dict(commands())[command].params for word in option.opts}
    assert not own & {option for option, _, _ in OPTIONS.values()}
    for option, _, value in OPTIONS.values():
        assert run(words(command, option, value)) == 2 and not opened
        error = capsys.readouterr().err
        assert f"safe {option} VALUE COMMAND" in error and "did you mean" not in error


@pytest.mark.parametrize(
    "command", [name for name, found in commands() if any("-n" in one.opts for one in found.params)]
)
def test_a_namespace_after_the_command_never_selects_the_store(opened, command):
    run(["--store-namespace", "other", *words(command, "-n", "a")])
    assert {cluster.namespace for cluster in opened} == {"other"}


def test_chaos_pods_refuses_two_options_and_lets_its_option_override_the_variable(opened, monkeypatch):
    assert run(["--store-namespace", "raftsafe", *words("chaos pods")]) == 2 and not opened
    monkeypatch.setenv("SAFE_NAMESPACE", "third")
    run(words("chaos pods"))
    assert opened


def test_a_repeated_global_option_gets_a_note(opened, capsys):
    run(["--store-namespace", "one", "--store-namespace", "other", "list"])
    assert "--store-namespace is given more than once" in capsys.readouterr().err


def test_a_namespace_variable_that_another_setting_overrules_gets_a_note_outside_pods(safe):
    assert "namespace other is ignored" in safe("list", SAFE_NAMESPACE="other").error
    assert "ignored" not in safe("list", SAFE_NAMESPACE="other", KUBERNETES_SERVICE_HOST="127.0.0.1").error
