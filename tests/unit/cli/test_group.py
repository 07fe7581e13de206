"""Commands are imported on demand, and one that fails to import does not break the others."""

import subprocess
import sys
import tomllib
from pathlib import Path

import click
import pytest
from packaging.requirements import Requirement

from raftsafe.cli import group


def imported_by(code: str) -> set[str]:
    script = f"import sys\n{code}\nprint(' '.join(sys.modules))"
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return set(result.stdout.splitlines()[-1].split())


def test_the_group_imports_no_command():
    modules = imported_by("import raftsafe.cli.run")
    assert not {"httpx", "rich", "aiohttp", "raftsafe.cli.commands.put", "raftsafe.cli.commands.dev"} & modules


def test_put_and_list_import_no_server_library_before_they_run():
    modules = imported_by(
        "from raftsafe.cli.run import run\nassert run(['put', '--help']) == 0\nassert run(['list', '--help']) == 0"
    )
    assert not {"aiohttp", "cryptography", "httpx", "rich", "raftsafe.cli.commands.dev"} & modules


def test_get_through_a_kubeconfig_imports_nothing_that_only_other_commands_or_mistakes_need():
    modules = imported_by(
        "import raftsafe.cli.run, raftsafe.cli.commands.read, raftsafe.client.tunnel, raftsafe.client.http"
    )
    libraries = {"asyncio", "cryptography", "difflib", "email", "kubernetes", "logging", "subprocess", "yaml"}
    assert not libraries & modules
    assert "wsproto" not in modules, "it is imported while the API server answers"
    assert "raftsafe.model.kube.pod" not in modules


def test_version_and_help_import_no_command():
    run = "import sys\nfrom raftsafe.cli.__main__ import _run_command\ntry:\n    _run_command()\nexcept SystemExit:\n    pass"
    modules = imported_by(f"sys.argv[1:] = ['--version']\n{run}")
    assert not {"click", "typing", "importlib.metadata", "json"} & modules
    modules = imported_by(f"sys.argv[1:] = ['--help']\n{run}")
    assert "msgspec" not in modules
    assert "click" in modules and not any(name.startswith("raftsafe.cli.commands.") for name in modules)


def test_every_command_is_listed_in_help():
    assert sorted(name for section in group.SECTIONS.values() for name in section) == sorted(group.COMMANDS)


def test_every_command_loads_and_has_help():
    context = click.Context(group.safe)
    for name in group.safe.list_commands(context):
        command = group.safe.get_command(context, name)
        assert command is not None and command.name == name
        if name != "dev":
            assert command.help and command.short_help


def test_a_command_whose_packages_are_missing_says_what_to_install(monkeypatch):
    monkeypatch.setitem(group.COMMANDS, "dev", "package_that_is_not_there.command:dev")
    command = group.safe.get_command(click.Context(group.safe), "dev")
    assert command is not None
    with pytest.raises(click.UsageError, match=r"package_that_is_not_there.*pip install"):
        command.main(["--nodes", "3"], standalone_mode=False)


def test_a_missing_package_of_the_cli_extra_is_blamed_on_that_extra():
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    packages = [Requirement(each).name for each in project["optional-dependencies"]["cli"]]
    modules = [package.replace("PyYAML", "yaml").removeprefix("python-") for package in packages]
    assert {group.extra_of(module) for module in modules} == {"cli"}


def test_unknown_command_is_not_loaded():
    assert group.safe.get_command(click.Context(group.safe), "reveal") is None
