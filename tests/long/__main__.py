"""Runs the long suites in turn, as root, and keeps each result with its commit, its duration and its log.

Without names, it runs those that have not passed on this commit, so the same command continues after an interruption.
Exit code 1: a suite failed. Exit code 3: the host lacks something for a suite.
"""

import argparse
import json
import math
import os
import random
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence, Set
from pathlib import Path
from typing import Final

from . import results
from .results import FAILED, PASSED, UNAVAILABLE, Result
from .suites import SUITES, Suite

ROOT: Final = Path(__file__).parents[2]
_SKIPPED: Final = re.compile(rb"^SKIPPED \[(\d+)\]", re.MULTILINE)


def parse_options(names: Sequence[str], words: Sequence[str] | None) -> argparse.Namespace:
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
    parser = argparse.ArgumentParser("python -m tests.long", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="SUITE", help="run these, whatever their last result")
    parser.add_argument("--since", metavar="COMMIT", default="HEAD", help="also accept results from this commit on")
    parser.add_argument("--tenth", action="store_true", help="give seeded searches a tenth of their seeds")
    parser.add_argument("--results", type=Path, default=state / "raftsafe-long", help="default: %(default)s")
    parser.add_argument("--list", action="store_true", help="print the names as JSON, and run nothing")
    options = parser.parse_args(words)
    if unknown := [name for name in options.names if name not in names]:
        parser.error(f"there is no suite {unknown[0]}; choose from {', '.join(names)}")
    return options


def git(root: Path, *arguments: str) -> str:
    done = subprocess.run(["git", "-C", root, *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"git {arguments[0]}: {done.stderr.strip()}")
    return done.stdout


def clean_commit(root: Path) -> str:
    """Return the commit that is checked out. A result would be no evidence for it if files had changed."""
    if changes := git(root, "status", "--porcelain"):
        sys.exit(f"commit or remove these changes first:\n{changes}")
    return git(root, "rev-parse", "HEAD").strip()


def has_passed(last: Result | None, commits: Set[str], *, tenth: bool) -> bool:
    return last is not None and last.outcome == PASSED and last.commit in commits and (tenth or not last.is_reduced)


def run(suite: Suite, root: Path, folder: Path, *, tenth: bool) -> Result:
    """Run a suite in a new tox environment, with its output in a log."""
    commit, began = clean_commit(root), time.monotonic()
    seeds = math.ceil(suite.seeds / 10) if tenth else suite.seeds
    arguments = suite.arguments.format(seed=random.randrange(10**9), seeds=seeds)
    log = folder / f"{suite.name}-{commit[:8]}-{time.strftime('%Y%m%dT%H%M%S')}.log"
    print(f"{time.strftime('%H:%M')} {suite.name}: {log}", flush=True)
    # Some tests start processes as other users, and the suites must not find the user's own cluster.
    with tempfile.TemporaryDirectory(prefix="raftsafe-long.", dir="/var/tmp") as work, log.open("wb") as output:
        Path(work).chmod(0o755)
        env = {name: text for name, text in os.environ.items() if name not in ("KUBECONFIG", "PYTHONDONTWRITEBYTECODE")}
        env["RAFTSAFE_LAB_KUBERNETES"] = suite.kubernetes
        for command in _commands(suite, arguments, work):
            if code := _call(command, cwd=root, env=env, stdout=output, stderr=output, stdin=subprocess.DEVNULL):
                break
    if clean_commit(root) != commit:
        sys.exit(f"the checkout has changed while {suite.name} ran")
    outcome = {0: PASSED, 3: UNAVAILABLE}.get(code, FAILED)
    skipped = sum(map(int, _SKIPPED.findall(log.read_bytes())))
    seconds = round(time.monotonic() - began)
    return Result(suite.name, commit, outcome, seconds, arguments, seeds != suite.seeds, skipped, str(log))


def _commands(suite: Suite, arguments: str, work: str) -> list[list[str]]:
    environment = suite.environment or suite.name
    tests = [sys.executable, "-m", "tox", "run", "--workdir", work, "-e", environment, "--", *shlex.split(arguments)]
    return [*([installer] for installer in suite.installers), tests]


def _call(command: list[str], **options: object) -> int:
    """After Ctrl-C, wait until the suite has removed its lab."""
    with subprocess.Popen(command, **options) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            process.wait()
            raise


def main(words: Sequence[str] | None = None, suites: Sequence[Suite] = SUITES, root: Path = ROOT) -> int:
    options = parse_options([suite.name for suite in suites], words)
    chosen = [suite for suite in suites if suite.name in options.names or not options.names]
    if options.list:
        print(json.dumps([suite.name for suite in chosen]))
        return 0
    since = git(root, "rev-parse", "--verify", "--end-of-options", f"{options.since}^{{commit}}").strip()
    commits = {since, *git(root, "rev-list", "--ancestry-path", f"{since}..HEAD").split()}
    options.results.mkdir(parents=True, exist_ok=True)
    file = options.results / "results.jsonl"
    for suite in chosen:
        if options.names or not has_passed(results.latest(file).get(suite.name), commits, tenth=options.tenth):
            result = run(suite, root, options.results, tenth=options.tenth)
            results.append(file, result)
            print(results.table([suite.name], {suite.name: result}), flush=True)
    latest = results.latest(file)
    print("", results.table((suite.name for suite in chosen), latest), sep="\n")
    outcomes = {latest[suite.name].outcome for suite in chosen}
    return 1 if FAILED in outcomes else 3 if UNAVAILABLE in outcomes else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted; the same command continues with this suite")
