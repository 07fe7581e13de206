"""No suite can break unnoticed: every tox environment runs in CI, or in a scheduled workflow for a stated reason."""

import json
import os
import re
import shutil
import subprocess
import sys

import pytest
import yaml

from ...checkout import ROOT
from ...long.suites import SUITES
from ..docs.manual import environments, wrong_links, wrong_names

ENVIRONMENTS = environments()

SUITE = re.compile(r"\btests[./][\w./]*\w")
"""A test program's module, or a folder for pytest."""
CI_FILES = (".ci/steps", "tests/process/test_smoke.py")
"""The files that start programs during `.ci/run`, besides tox.ini."""
BENCHMARK_FILES = ("tests/process/test_benchmarks.py", "tests/process/cluster/test_bench_vault.py")
"""The files that start benchmarks in the environments `benchmarks` and `slow`."""
BENCHMARKS = {name for name in ENVIRONMENTS if name.startswith("bench")}
SCHEDULED_ONLY = {
    "healing": "repeats the power cut of CI with more faults",
    "machines": "repeats the replacement of a member with every machine",
    "combined": "repeats the operations and faults of CI in pairs",
    "twins": "repeats the power cut and the waiting pods of CI with more outages",
    "applications": "repeats the canaries of the lab and the rotations of the integrations with more applications",
    "shop": "repeats the canaries of the lab with a whole application and its pipeline",
    "release": "checks the publication, which cannot harm an installed store",
    "audit-deps": "needs the vulnerability database",
}


def commands(name: str) -> str:
    """Return an environment's commands, with its references to other environments expanded."""
    return re.sub(r"\{\[testenv:([\w-]+)\]commands\}", lambda other: commands(other[1]), ENVIRONMENTS[name]["commands"])


def suites(script: str) -> set[str]:
    """Return the modules and folders of tests that a script names, except in comments and after `--ignore`."""
    return set(SUITE.findall(re.sub(r"(?m)(^|\s)#.*|--ignore \S+", "", script)))


def missing_from_ci(script: str) -> set[str]:
    """Return the suites of a script that `.ci/run` does not run. pytest also runs the subfolders of a folder."""
    run = suites("\n".join([commands("all"), *((ROOT / file).read_text("utf-8") for file in CI_FILES)]))
    return {suite for suite in suites(script) if not any(f"{suite}/".startswith(f"{each}/") for each in run)}


def workflow(name: str) -> dict:
    return yaml.safe_load((ROOT / ".github" / "workflows" / name).read_text("utf-8"))


def scheduled_environments() -> set[str]:
    long_runs = {name for suite in SUITES for name in (suite.environment or suite.name).split(",")}
    return long_runs | set(re.findall(r"tox run -e ([\w-]+)", str(workflow("dependencies.yml"))))


def test_every_environment_runs_in_ci_unless_it_is_a_benchmark_or_listed_as_scheduled_only():
    assert {name for name in ENVIRONMENTS if missing_from_ci(commands(name))} == set(SCHEDULED_ONLY) | BENCHMARKS


def test_the_nightly_workflow_runs_every_benchmark():
    scripts = [
        *map(commands, scheduled_environments()),
        *((ROOT / each).read_text("utf-8") for each in BENCHMARK_FILES),
    ]
    assert [name for name in BENCHMARKS if not suites(commands(name)) <= suites("\n".join(scripts))] == []


def test_the_jobs_on_github_run_each_step_once():
    script = (ROOT / ".ci" / "steps").read_text("utf-8")
    parts = dict(re.findall(r'(?m)^  \[(\w+)\]="(.*)"$', script))
    jobs = workflow("test.yml")["jobs"]["test"]["strategy"]["matrix"]["part"]
    run = ["programs", "environment", *(step for job in jobs for step in parts[job].split())]
    assert sorted(run) == sorted(re.findall(r"(?m)^step_(\w+)\(\)", script))


def test_scheduled_workflows_run_those_environments_and_only_ones_that_exist():
    assert set(SCHEDULED_ONLY) <= scheduled_environments() <= set(ENVIRONMENTS)


def test_the_nightly_workflow_gets_the_long_suites_without_any_package():
    steps = workflow("nightly.yml")["jobs"]["list"]["steps"]
    (arguments,) = re.findall(r"\$\(python3 (.*)\)", steps[-1]["run"])
    listed = subprocess.run([sys.executable, "-S", *arguments.split()], cwd=ROOT, capture_output=True, check=True)
    assert json.loads(listed.stdout) == [suite.name for suite in SUITES]
    assert all(os.access(ROOT / installer, os.X_OK) for suite in SUITES for installer in suite.installers)


def test_a_scheduled_workflow_runs_the_tests_that_are_marked_nightly():
    assert "slow" in scheduled_environments()


@pytest.mark.parametrize("suite", ["tests.e2e.new", "tests.process", "tests/process/new", "tests/unity"])
def test_new_suite_without_a_smoke_form_is_noticed(suite):
    assert missing_from_ci(f"pytest tests/unit/node\nrun {suite}") == {suite}


def test_every_environment_has_a_description():
    assert [name for name, settings in ENVIRONMENTS.items() if not settings.get("description")] == []


def test_every_suite_of_an_environment_exists():
    named = {suite for name in ENVIRONMENTS for suite in suites(commands(name))}
    modules = {suite: ROOT / suite.replace(".", "/") for suite in named if "/" not in suite}
    assert [suite for suite in named - modules.keys() if not (ROOT / suite).exists()] == []
    assert [
        suite
        for suite, path in modules.items()
        if not (path.with_suffix(".py").is_file() or (path / "__main__.py").is_file())
    ] == []


def test_readme_of_the_tests_names_every_folder_and_only_what_exists():
    page = ROOT / "tests" / "README.md"
    text = page.read_text("utf-8")
    folders = {path.parent.relative_to(page.parent).parts[0] for path in page.parent.glob("*/**/*.py")}
    assert [folder for folder in sorted(folders) if f"`{folder}/`" not in text] == []
    assert [*wrong_names(text), *wrong_links(page, text)] == []


def test_the_user_nobody_inherits_no_directory_of_the_runner(tmp_path):
    """GitHub's runners set some of these, and tox fails if it may not enter them."""
    (command,) = re.findall(r"(env -C .*?) bash -c", (ROOT / ".ci" / "steps").read_text().replace("\\\n", ""))
    (tmp_path / "home" / "source").mkdir(parents=True)
    names = ("CACHE_HOME", "CONFIG_HOME", "DATA_HOME", "STATE_HOME", "RUNTIME_DIR")
    env = {f"XDG_{name}": "/home/runner" for name in names} | {"work": str(tmp_path), "home": str(tmp_path / "home")}
    inherited = subprocess.check_output(["/bin/bash", "-c", f"{command} env"], env=env, text=True)
    assert "USER=nobody" in inherited and "/home/runner" not in inherited


STEPS = """
declare -A PARTS=([all]="readme broken long lacking")
id() { echo 0; }
adopt_environment() { :; }
step_programs() { :; }
python_version() { :; }
step_readme() { echo "E   this step passes"; }
step_broken() { echo "E   the cause"; seq 1000; echo "the last words" >&2; return 1; }
step_long() { seq 1000; }
step_lacking() { return 3; }
"""


def test_the_end_of_a_long_log_says_why_a_step_failed(tmp_path):
    (tmp_path / ".ci").mkdir()
    (tmp_path / ".ci" / "steps").write_text(STEPS)
    script = shutil.copy(ROOT / ".ci" / "run", tmp_path / ".ci")

    done = subprocess.run(["bash", script], capture_output=True, text=True, check=False)

    end = "\n".join(done.stdout.splitlines()[-30:])
    assert done.returncode == 1
    assert "E   the cause" in end
    assert "the last words" in end
    assert "this step passes" not in end
    results = re.findall(r"(?m)^(\w+) +\d+ s  (?:broken|long|lacking)$", end)
    assert results == ["FAILED", "passed", "SKIPPED"]
