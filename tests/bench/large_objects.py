"""Measures what a team's large pods and lists cost the programs that all teams share, beside the last release.

    python -m tests.bench.large_objects [--quick] [--only REGEX] [--release COMMIT]

Each figure is the CPU time and the growth of the peak resident memory of a forked process. It needs Linux, and the Git
history unless `--release ""` is given. Exit code 0 whatever the figures are, 1 if they could not be measured.
"""

import argparse
import asyncio
import contextlib
import functools
import gc
import io
import json
import os
import re
import resource
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

from aiohttp.test_utils import TestClient, TestServer

from raftsafe.control.injector.serving.server import application
from raftsafe.node.kube.kube_api import ApiUnavailable

from ..checkout import ROOT
from ..fakes import heavy_lists, object_readers
from ..fakes.large_pods import SHAPES, review_of
from ..process.upgrade import builds

USUAL_ENTRIES = 10
REQUEST_BYTES, STORED_BYTES, ANNOTATION_BYTES = 3 << 20, 3 << 19, 256 << 10
"""The API server's limits: for what reaches a webhook, for what etcd stores, and for an object's annotations."""
USUAL_BYTES = 15 << 10
LISTED_OBJECTS = 500
CUT_SECONDS = 2
STORED_SHAPES = {"node": ("containers", "declared sidecars"), "doctor": ("variables", "volumes", "entrypoints")}


def _start() -> Callable[[str], str]:
    """Return a function that describes what was used from now on, with a remark on the outcome."""
    began, before = time.process_time(), _peak_mib()

    def figure(remark: str) -> str:
        used = f"{(time.process_time() - began) * 1000:,.0f} ms, {_peak_mib() - before:,.0f} MiB"
        return f"{used}, {remark}" if remark else used

    return figure


async def _post(review: bytes) -> str:
    async with TestClient(TestServer(application(object_readers.INJECTOR, "raftsafe", lambda: True))) as client:
        await client.post("/mutate/first", json=review_of(SHAPES["variables"](1)))  # connects, and warms the fork up
        figure = _start()
        answer = await (await client.post("/mutate/first", data=io.BytesIO(review))).read()
        return figure("" if b'"allowed": true' in answer[:200] else "denied")


def _measure(program: str, subject: str) -> str:
    """Give a program a file with a review, the URL of a list, or the size of each workload, and return the figure."""
    if program in object_readers.LISTERS:
        figure = _start()
        try:
            object_readers.LISTERS[program](subject)
        except ApiUnavailable:
            return figure("fails")
        return figure("")
    if program == "kept":
        figure = _start()
        findings = object_readers.examine_cluster(heavy_lists.Deployments(LISTED_OBJECTS, int(subject)))
        return figure("incomplete" if any(each.level == "skipped" for each in findings) else "")
    resource.setrlimit(resource.RLIMIT_CPU, (CUT_SECONDS, CUT_SECONDS))
    review = Path(subject).read_bytes()
    if program == "webhook":
        return asyncio.run(_post(review))
    read, figure = object_readers.in_node if program == "node" else object_readers.in_doctor, _start()
    read(json.loads(review)["request"]["object"])
    return figure("")


def _peak_mib() -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text("ascii"))[0]) / 1024


def _work() -> None:
    """Answer each line of the standard input with a figure."""
    asyncio.run(_post(json.dumps(review_of(SHAPES["secrets in a template"](1))).encode()))  # finishes the imports
    gc.freeze()  # or each fork would copy all pages in its first collection
    for line in sys.stdin:
        if not (child := os.fork()):
            try:
                print(_measure(*json.loads(line)), flush=True)
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if code == -signal.SIGKILL:
            print(f"over {CUT_SECONDS} s", flush=True)
        elif code:
            sys.exit(1)


@contextlib.contextmanager
def _worker(source: Path) -> Iterator[Callable[[str, str], str]]:
    """Yield a function that measures the commit in `source`, with that commit's own copy of this module."""
    command = builds.python(source, "-c", "from tests.bench.large_objects import _work; _work()")
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def measure(program: str, subject: str) -> str:
            print(json.dumps([program, subject]), file=process.stdin, flush=True)
            return process.stdout.readline().strip() or sys.exit(f"{program} could not be measured")

        yield measure


@functools.cache
def _largest(shape: str, max_bytes: int) -> int:
    """Return, to within 2 %, the most entries with which the API server accepts a pod of this shape."""

    def fullness(count: int) -> float:
        pod = SHAPES[shape](count)
        annotations = sum(len(key) + len(text) for key, text in pod["metadata"]["annotations"].items())
        return max(len(json.dumps(pod, separators=(",", ":"))) / max_bytes, annotations / ANNOTATION_BYTES)

    count = int(1000 / fullness(1000))
    while (share := fullness(count)) > 1:
        count = int(count / share * 0.99)
    return count


def _rows(folder: Path, is_quick: bool, only: str) -> Iterator[tuple[str, str, list[str]]]:
    """Yield each row's title and program, and its subjects at the usual size, at ten times that, and at the limit."""
    for program, shapes in {"webhook": SHAPES, **STORED_SHAPES}.items():
        for shape in (each for each in shapes if re.search(only, f"{program}: {each}")):
            largest = 200 if is_quick else _largest(shape, REQUEST_BYTES if program == "webhook" else STORED_BYTES)
            files = {folder / f"{count}.json": count for count in (USUAL_ENTRIES, 10 * USUAL_ENTRIES, largest)}
            for file, count in files.items():
                file.write_text(json.dumps(review_of(SHAPES[shape](count)), separators=(",", ":")), "ascii")
            yield f"{program}: {shape} ({largest:,})", program, list(map(str, files))
    count = 12 if is_quick else LISTED_OBJECTS
    with contextlib.ExitStack() as servers:
        sizes = (USUAL_BYTES, 10 * USUAL_BYTES, STORED_BYTES)
        urls = [servers.enter_context(heavy_lists.serve([size] * count)) for size in sizes]
        yield from (
            (f"list: {each}", each, urls) for each in object_readers.LISTERS if re.search(only, f"list: {each}")
        )
    if re.search(only, title := "kept: doctor, injected workloads"):
        yield title, "kept", [str(size // 100 if is_quick else size) for size in sizes]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="use small objects instead of those at the limit")
    parser.add_argument("--only", default="", help="measure the rows whose title matches")
    parser.add_argument("--release", default=builds.LAST_RELEASE, help="the commit to compare with")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        sources = {"": ROOT}
        if options.release:
            sources[f", {options.release}"] = builds.unpacked(options.release, Path(folder, "release"))
        workers = [stack.enter_context(_worker(source)) for source in sources.values()]
        columns = [size + release for release in sources for size in ("usual", "ten times", "limit")]
        print(f"| | {' | '.join(columns)} |\n{'|---' * (len(columns) + 1)}|")
        for title, program, subjects in _rows(Path(folder), options.quick, options.only):
            figures = (measure(program, subject) for measure in workers for subject in subjects)
            print(f"| {title} | {' | '.join(figures)} |", flush=True)


if __name__ == "__main__":
    main()
