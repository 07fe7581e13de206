"""Formats the findings of `safe doctor -f`: each cause once, worst first, then what has passed, then the verdict."""

from collections.abc import Iterable, Iterator, Sequence

from raftsafe.cli.doctor.finding import Finding
from raftsafe.terminal import output


def report(findings: Sequence[Finding], where: str, *, is_complete: bool) -> str:
    """`findings` are sorted, worst first. Without `is_complete`, something has not answered."""
    width = max(len(each.level) for each in findings) + 2
    entries = _by_cause(each for each in findings if each.level != "ok")
    lines = [line for entry in entries for line in _entry(entry, width)]
    if passed := [each for each in findings if each.level == "ok"]:
        lines.append(output.wrapped(_joined(each.check for each in passed), "ok".ljust(width), " " * width))
        lines += (
            output.wrapped(f"{each.check}: {each.note}", " " * width, " " * (width + 2)) for each in passed if each.note
        )
    lines.append(output.wrapped(f"{_verdict(entries, is_complete)} ({where})"))
    return "\n".join(lines)


def _by_cause(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Checks that were skipped for one reason share an entry too."""
    entries: dict[tuple[str, str, str], list[Finding]] = {}
    for each in findings:
        check = "" if each.level == "skipped" else each.check
        entries.setdefault((each.level, check, each.cause or each.what), []).append(each)
    return list(entries.values())


def _entry(findings: Sequence[Finding], width: int) -> Iterator[str]:
    """Yield the first finding in full, the names of the others, and each remedy once."""
    first = findings[0]
    indent = " " * width
    yield output.wrapped(f"{_joined(each.check for each in findings)}: {first.what}", first.level.ljust(width), indent)
    if others := _joined(each.label for each in findings if each.label != first.label):
        yield output.wrapped(others, f"{indent}also: ", f"{indent}      ")
    for remedy in dict.fromkeys(each.remedy for each in findings if each.remedy):
        yield output.wrapped(remedy, f"{indent}-> ", f"{indent}   ")


def _verdict(entries: Sequence[Sequence[Finding]], is_complete: bool) -> str:
    levels = [entry[0].level for entry in entries]
    if "FAIL" in levels:
        return f"failed: {output.counted(levels.count('FAIL'), 'cause')}"
    if not is_complete:
        return "not passed: the check is incomplete"
    if skipped := _joined(each.check for entry in entries for each in entry if each.level == "skipped"):
        return f"nothing failed, but not proved: {skipped}"
    return f"passed with {output.counted(len(levels), 'warning')}" if levels else "passed"


def _joined(words: Iterable[str]) -> str:
    return ", ".join(dict.fromkeys(words))
