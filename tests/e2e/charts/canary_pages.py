"""Types the README's first example and docs/canary.md, with their sample application, and compares the output."""

import re
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from ...lab import host
from ..applications.load import get, repeating, say
from ..applications.pods import Pod, is_ready
from .namespace import Namespace, require

README: Final = host.ROOT / "README.md"
GUIDE: Final = host.ROOT / "docs" / "canary.md"
SAMPLE: Final = Path("docs/examples/canary.yaml")
WORKER: Final = Path("docs/examples/canary-worker.yaml")
REPLICAS: Final = 3
PORT: Final = 8080
OMITTED: Final = "..."
BRIEF_STAGE: Final = "so that one new pod tries it"
"""The stage with this line can end before the command's first poll."""
DELAY: Final = re.compile(r"^waiting for the store to choose |^\S+ version \d+: | is still held: ", re.MULTILINE)
"""The lines with which a put explains an unusually long wait, as on a starved host."""
ATTEMPTS: Final = 3


class Step(NamedTuple):
    """A command of a console block, and the lines that the page shows below it."""

    command: str
    output: list[str]


def steps(page: Path) -> list[Step]:
    """Return the steps with the sample application. Another test types those with nginx."""
    text = page.read_text("utf-8").partition("\n## If the application rereads a file\n")[0]
    found = re.findall(r"^\$ (.+)\n((?:[^$`].*\n)*)", text, re.MULTILINE)
    return [Step(command, output.splitlines()) for command, output in found]


def deployment() -> str:
    """Return the README's commands that start the sample application."""
    blocks: list[str] = re.findall(r"^```sh\n(.*?)^```", README.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    (commands,) = (block for block in blocks if str(SAMPLE) in block)
    return commands


def _comparable(line: str) -> str:
    """Remove what differs between runs: the names of pods, times and durations."""
    return re.sub(r"\bweb-[\w-]+|\S+T\S+Z|about \d+ s", "*", line)


class Reader:
    """Follows the pages in a folder that stands for the checkout, and in a namespace that stands for `example`."""

    def __init__(self, namespace: Namespace, folder: Path) -> None:
        self.namespace, self.folder = namespace, folder

    def deploy(self) -> None:
        (self.folder / SAMPLE).parent.mkdir(parents=True)
        for manifest in (SAMPLE, WORKER):
            (self.folder / manifest).write_text(self._renamed((host.ROOT / manifest).read_text("utf-8")))
        self._shell(deployment())
        self.wait_for_replicas()

    def type(self, step: Step) -> str:
        """Run a command, require the page's output and the exit code that goes with it, and return all output."""
        code = int(any(line.startswith("undone: ") for line in step.output))
        printed = self._shell(f"code=0; {{ {step.command}\n}} 2>&1 || code=$?; [ $code = {code} ]")
        say(f"$ {step.command}\n{printed}")
        lines = iter(map(_comparable, printed.splitlines()))
        for line in step.output:  # in this order; a busy store may add warnings between them
            if line != OMITTED and not line.endswith(BRIEF_STAGE):
                require(_comparable(self._renamed(line)) in lines, f"{step.command} lacks {line!r}")
        return printed

    def is_whole_output(self, step: Step, printed: str) -> bool:
        """Return whether the page shows every printed line, and no other but the one that the command can miss."""
        shown = [self._renamed(line) for line in step.output]
        if BRIEF_STAGE not in printed:
            shown = [line for line in shown if not line.endswith(BRIEF_STAGE)]
        return list(map(_comparable, printed.splitlines())) == list(map(_comparable, shown))

    def pods(self) -> dict[str, Pod]:
        return {pod["metadata"]["name"]: pod for pod in self.namespace.get("pods", "-l", "app=web")["items"]}

    def wait_for_replicas(self) -> dict[str, Pod]:
        """Return the pods, once all are Ready. The provider must accept the key of each."""

        def ready() -> dict[str, Pod]:
            pods = self.pods()
            return pods if len(pods) == REPLICAS and all(map(is_ready, pods.values())) else {}

        pods: dict[str, Pod] = self.namespace.wait("all replicas are Ready", ready, pause=2)
        for pod in pods.values():
            get(pod["status"]["podIP"], PORT, "/checkout", timeout_seconds=self.namespace.patience_seconds)
        return pods

    def try_wrong_key(self, put: Step) -> str:
        """One pod starts with the key, and never becomes Ready. All old pods stay Ready. Return the put's output."""
        before, seen = self.pods(), set[str]()
        always_ready = set(before)
        ever_ready = set[str]()

        def look() -> None:
            pods = self.pods()
            seen.update(pods)
            ever_ready.update(name for name, pod in pods.items() if is_ready(pod))
            always_ready.intersection_update(name for name, pod in pods.items() if is_ready(pod))

        with repeating(look, 1):
            printed = self.type(put)
            require("despite its hold" not in printed, "the put says that the sample can fail requests")
            (first,) = set(re.findall(r"was undone: [\w-]+/([\w-]+) never became Ready", printed))
            self.namespace.wait("the pod with the wrong key is gone", lambda: first not in self.pods(), pause=1)
            after = self.wait_for_replicas()
        require(len(always_ready) == REPLICAS, f"of the old pods, these stayed Ready: {always_ready}")
        removed = seen - before.keys() - after.keys()
        require(removed == {first}, f"these new pods were removed again: {removed}")
        require(first not in ever_ready, f"{first} was Ready with the wrong key")
        require("/checkout: the answer was 500" in printed, "something other than the check has undone the key")
        return printed

    def _renamed(self, text: str) -> str:
        return re.sub(r"\bexample\b", self.namespace.name, text)

    def _shell(self, commands: str) -> str:
        env = self.namespace.lab.env | {"HOME": str(self.folder), "SAFE_DEV_MEMORY": str(self.folder)}
        return host.run("env", "-C", self.folder, "bash", "-eo", "pipefail", "-c", self._renamed(commands), env=env)


def _repeated(put: Step) -> Step:
    """Return the step as it is when typed once more. The put and its undo have each made a version."""
    output = [re.sub(r"(?<=version )\d+", lambda number: str(int(number[0]) + 2), line) for line in put.output]
    return Step(put.command, output)


def readme(namespace: Namespace) -> None:
    """A wrong key reaches one pod, and is undone. The put prints exactly the README's transcript."""
    (put,) = steps(README)
    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        reader = Reader(namespace, Path(folder))
        reader.deploy()
        printed = reader.try_wrong_key(put)
        for _ in range(ATTEMPTS - 1):
            if not DELAY.search(printed):
                break
            # The README shows an ordinary run. A delayed one is repeated, so that no extra line has to be accepted.
            put = _repeated(put)
            printed = reader.try_wrong_key(put)
        require(reader.is_whole_output(put, printed), f"the README does not show this output:\n{printed}")


def canary_guide(namespace: Namespace) -> None:
    """A wrong key reaches one pod, and a right one all, after which the old one can be revoked."""
    (wrong,) = steps(README)
    right, history, worker, wrong_for_worker = steps(GUIDE)
    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        reader = Reader(namespace, Path(folder))
        reader.deploy()
        reader.try_wrong_key(wrong)
        reader.type(right)
        reader.wait_for_replicas()
        namespace.wait("the old key can be revoked", lambda: reader.type(history), pause=5)
        reader.type(worker)
        # The worker's check fails at once, and the web server's only after 30 s.
        blame = f"was undone: {namespace.name}/worker-"
        require(blame in reader.type(wrong_for_worker), "the worker's init container has not undone the key")
        reader.wait_for_replicas()
