"""Step g: verify that no value is stored outside memory, and report the sidecar's size.

A value is planted when a step registers it for this search.

The search must first find a value that is planted for it, so that a broken search cannot pass.
"""

import base64
import os
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from raftsafe.client.errors import USAGE
from raftsafe.dev.check.context import Context, StepError, StepResult
from raftsafe.dev.check.refusals import values_in
from raftsafe.install.installation import DELIVERY_AUDIENCE
from raftsafe.sidecar.settings import mounts
from raftsafe.sidecar.settings.mounts import NOT_IN_MEMORY

MIN_VALUE_BYTES: Final = 8
"""Shorter values would be found by chance."""
SAMPLE_BYTES: Final = 48
"""Length of each sample of a long value."""
MAX_SIDECAR_KIB: Final = 24 << 10
"""The budget for a settled sidecar's resident memory. It is not enforced here: builds of Python differ in size."""


def needles(value: bytes) -> set[bytes]:
    """Return the encodings of a value to search for: raw, hexadecimal, and both base64 alphabets at all three
    alignments. A long value is sampled at its start, middle and end.
    """
    if len(value) > 3 * SAMPLE_BYTES:
        middle = len(value) // 2
        parts = (value[:SAMPLE_BYTES], value[middle : middle + SAMPLE_BYTES], value[-SAMPLE_BYTES:])
        return {needle for part in parts for needle in needles(part)}
    encodings = {value, value.hex().encode(), value.hex().upper().encode()}
    # Base64 encodes groups of three bytes. `shift` is the value's offset in its first group, and `skip` is the number
    # of leading characters that also depend on the bytes before the value.
    for shift, skip in ((0, 0), (1, 2), (2, 3)):
        length = (shift + len(value)) // 3 * 3 - shift  # the encoding of this prefix does not depend on what follows
        for encode in (base64.b64encode, base64.urlsafe_b64encode):
            encodings.add(encode(b"\0" * shift + value[:length])[skip:])
    return encodings


def files_below(folders_: Iterable[Path]) -> Iterator[Path]:
    """Yield every regular file in these directories and their subdirectories, without symbolic links."""
    for folder in folders_:
        for base, _, names in os.walk(folder):
            yield from (path for name in names if (path := Path(base, name)).is_file() and not path.is_symlink())


def search(paths: Iterable[Path], wanted: set[bytes]) -> tuple[list[Path], int]:
    """Return the files that contain any of `wanted`, and the number of bytes searched."""
    matches = []
    searched = 0
    for path in paths:
        try:
            data = path.read_bytes()
        except FileNotFoundError:
            continue  # a segment that was just compacted away
        searched += len(data)
        if any(needle in data for needle in wanted):
            matches.append(path)
    return matches, searched


def nothing_at_rest(context: Context) -> StepResult:
    """g: no value in any file that a node wrote, none in a log; a disk is refused."""
    wanted = {n for value in context.planted if len(value) >= MIN_VALUE_BYTES for n in needles(value)}
    searched = _search_everywhere(context, wanted)
    _verify_disk_is_refused(context)
    resident = resident_kib(context.cluster.supervisor[context.web.process].pid)
    if not resident:
        raise StepError("the sidecar to be running", "its memory use cannot be read", [context.web.process])
    nodes = {name: resident_kib(context.cluster.node(name).pid) for name in context.cluster.names}
    count = sum(len(value) >= MIN_VALUE_BYTES for value in context.planted)
    line = (
        f"{count} planted values: none in {searched / 1024:.0f} KiB of node data and logs (raw, hex, base64); a target "
        f"on disk is refused; the sidecar has {resident / 1024:.1f} MiB resident"
    )
    figures = {"planted": count, "searched_bytes": searched, "sidecar_kib": resident, "node_kib": nodes}
    return StepResult(line, figures)


def _search_everywhere(context: Context, wanted: set[bytes]) -> int:
    """Search the nodes' files and the commands' output, and return the bytes searched. Raise StepError on a match."""
    home = context.cluster.folders
    # First prove that the search works, on a file that contains a planted value in base64.
    control = home.logs / "control.log"
    control.write_bytes(b"x" + base64.b64encode(b"x" + context.planted[0]))
    if search([control], wanted)[0] != [control]:
        raise StepError("the search to find a planted value", "it found nothing")
    control.unlink()
    data = [path for name in context.cluster.names for path in files_below([home.data / name])]
    for name in context.cluster.names:
        if not any(path.stat().st_size for path in files_below([home.data / name])):
            raise StepError(f"{name} to have written its log", "its directory is empty", [name])
    matches, searched = search([*data, *files_below([home.logs, home.identity, home.tokens, home.issuer])], wanted)
    if matches:
        raise StepError("no value in any file of a node", f"found in {', '.join(map(str, matches))}")
    printed = "".join(context.printed).encode("utf-8", "surrogateescape")
    if any(needle in printed for needle in wanted):
        raise StepError("no value in what `safe` prints", "one was printed")
    return searched


def _verify_disk_is_refused(context: Context) -> None:
    """Verify that a sidecar refuses a target that is not in memory. /proc serves as one on a host without a disk."""
    cluster = context.cluster
    places = [cluster.folders.data, Path(tempfile.gettempdir()), Path("/var/tmp"), Path.home()]  # noqa: S108
    disks = [place for place in places if place.is_dir() and mounts.file_system(place) not in mounts.MEMORY]
    target = (disks[0] if disks else Path("/proc")) / f"raftsafe-not-memory-{os.getpid()}"
    token = cluster.issuer.token("demo", "web", audience=DELIVERY_AUDIENCE, pod="disk")
    done = cluster.init_sidecar("disk", token, target)
    written = values_in(target) if target.is_dir() else []
    if target.is_dir():
        # Remove whatever the sidecar created. The reverse order puts a directory after its contents.
        for path in sorted(target.rglob("*"), reverse=True):
            path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()
        target.rmdir()
    if done.code != USAGE or NOT_IN_MEMORY not in done.err or written:
        seen = f"exit code {done.code}: {done.err.strip()}" + (f"; wrote {len(written)} files" if written else "")
        raise StepError(f"a sidecar to refuse {target}, which is not a tmpfs, with code {USAGE}", seen)


def resident_kib(pid: int) -> int:
    """Return the resident memory of a process, or 0 if it cannot be read."""
    try:
        for line in Path(f"/proc/{pid}/status").read_text("ascii", "replace").splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1])
    except OSError, ValueError, IndexError:
        pass
    return 0
