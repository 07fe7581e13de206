"""Format a chaos report as text, or as one HTML file with a chart of faults, lag and errors.

The HTML loads nothing and has no script. Horizontal positions are percentages, so that the chart fits a phone without
shrinking its text.
"""

from collections.abc import Iterator
from html import escape
from typing import Final

from raftsafe.dev.chaos import lags
from raftsafe.dev.chaos.verdict import Report, RunRecord
from raftsafe.terminal import output

MAX_PRINTED_VIOLATIONS: Final = 12
HEAD: Final = ("PHASE", "SECONDS", "WRITES", "SLOWEST WRITE", "LAG P99", "LAG WORST")
_LEADER_LABELS: Final = {True: " (hit the leader)", False: " (followers only)", None: ""}
_FIGURE_LABELS: Final = {
    "seconds": "duration",
    "kills": "faults",
    "kills_planned": "faults planned",
    "leaders_lost": "leaders lost",
    "writes_acknowledged": "writes acknowledged",
    "writes_failed": "writes that failed",
    "writes_lost": "writes that a pod never got",
    "pods": "pods that read",
    "reads": "files read",
    "looks_discarded": "reads too slow to judge",
    "violations": "wrong files",
    "deliveries": "deliveries",
    "lag_p50_s": "median delay",
    "lag_p99_s": "99% of delays within",
    "lag_worst_s": "longest delay",
}
"""The words for each figure, by its key in the JSON report."""
_LEADER_NOT_LOST: Final = "no fault is known to have hit the leader"
SLOTS: Final = 120
"""The number of bars in the chart."""
# Vertical positions in pixels: the top and the base of the bars, the row of errors, and the bottom of the chart.
TOP = 44
FLOOR = 244
ERRORS = 264
BOTTOM = 300
MAX_NUMBERED_FAULTS: Final = 24
"""With more faults than this, only some get a number, so that the numbers do not overlap."""
MAX_LISTED_VIOLATIONS: Final = 200
"""The HTML page lists this many violations."""
GRID_STEPS_SECONDS: Final = (0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 60, 300, 1800, 7200)
"""Possible distances between the grid lines."""
STYLE: Final = """
:root { color-scheme: light dark; --paper: #fff; --ink: #1b1f24; --faint: #66707b; --line: #d8dde3; --lag: #2f6fb0;
  --bad: #c2262e; --good: #1d7a45; --fault: #9a5b00 }
@media (prefers-color-scheme: dark) { :root { --paper: #14171b; --ink: #e6e9ec; --faint: #9aa4af; --line: #343b43;
  --lag: #6aa9e6; --bad: #ff7b7b; --good: #5fcf8e; --fault: #f0b04a } }
body { font: 16px/1.5 system-ui, sans-serif; background: var(--paper); color: var(--ink); max-width: 60rem;
  margin: 0 auto; padding: 1.5rem 1rem 3rem }
h1 { font-size: 1.6rem; line-height: 1.25; margin: 0 } h1.good { color: var(--good) } h1.bad { color: var(--bad) }
h2 { font-size: 1.1rem; margin: 2rem 0 .5rem } p { margin: .4rem 0 } figure { margin: 1.5rem 0 0 }
svg { display: block; width: calc(100% - 3rem); margin-left: 3rem; overflow: visible; font-size: 13px }
svg text { fill: var(--faint) } .grid { stroke: var(--line) }
.lag { fill: var(--lag) } .error { fill: var(--bad) } .fault { stroke: var(--fault); stroke-dasharray: 3 3 }
.fault.leader { stroke-dasharray: none; stroke-width: 2 }
svg .number { fill: var(--fault); font-weight: 600; text-anchor: middle } .end { text-anchor: end }
figcaption { color: var(--faint); font-size: .9rem } figcaption b { font-weight: 600 }
b.lag { color: var(--lag) } b.error { color: var(--bad) } b.fault { color: var(--fault) }
.wide { overflow-x: auto } table { border-collapse: collapse; font-variant-numeric: tabular-nums }
td, th { text-align: right; padding: .25rem .9rem .25rem 0; border-bottom: 1px solid var(--line); white-space: nowrap }
td:nth-child(2), th:nth-child(2) { text-align: left } th { font-weight: 600; color: var(--faint) }
li, code { overflow-wrap: anywhere } code { font-size: .9rem }
dl { display: grid; grid-template-columns: max-content 1fr; gap: .15rem 1rem; margin: 0 } dt { color: var(--faint) }
dd { margin: 0 }
"""


def phases(report: Report) -> tuple[tuple[str, ...], list[tuple[str, ...]]]:
    """Return the header and the rows of the table of phases."""
    return HEAD, [
        (
            phase.name + _LEADER_LABELS[report.hit_leader.get(number)],
            f"{phase.end - phase.begin:.1f}",
            str(phase.writes),
            f"{phase.slowest:.3f} s",
            f"{lags.p99(phase.lags):.3f} s",
            f"{lags.worst(phase.lags):.3f} s",
        )
        for number, phase in enumerate(report.phases)
    ]


def figures(report: Report) -> list[tuple[str, str]]:
    """Return the name and value of each of the run's totals, as text for people."""
    return [(_FIGURE_LABELS.get(key, key), _figure_text(key, figure)) for key, figure in report.figures.items()]


def _figure_text(key: str, figure: float | None) -> str:
    if figure is None:
        return "none"
    if key == "seconds" or key.endswith("_s"):
        return f"{figure} s"
    return str(figure)


def lines(report: Report, again: str) -> Iterator[str]:
    """Yield the text report. `again` is the command that repeats the run."""
    yield output.table(*phases(report))
    yield ""
    yield output.pairs(figures(report))
    yield ""
    for line in report.wrong[:MAX_PRINTED_VIOLATIONS]:
        yield f"WRONG  {line}"
    if len(report.wrong) > MAX_PRINTED_VIOLATIONS:
        yield f"... and {len(report.wrong) - MAX_PRINTED_VIOLATIONS} more"
    verdict = f"{'FAILED' if report.wrong else 'passed'}: {output.counted(len(report.wrong), 'violation')}"
    if not report.wrong and not any(report.hit_leader.values()):
        verdict += f"; {_LEADER_NOT_LOST}"
    yield f"{verdict}; again: {again}"


def page(run: RunRecord, report: Report, again: str) -> str:
    """Return the HTML report. `again` is the command that repeats the run."""
    return "\n".join(_html_lines(run, report, again)) + "\n"


def _html_lines(run: RunRecord, report: Report, again: str) -> Iterator[str]:
    """Yield the lines of the HTML page. `again` is the command that repeats the run."""
    verdict, wrong = ("bad", len(report.wrong)) if report.wrong else ("good", 0)
    violations = output.counted(wrong, "violation")
    title = f"Failed: {violations}" if wrong else "Passed: no write was lost, and no file was wrong"
    yield '<!doctype html>\n<html lang="en">\n<meta charset="utf-8">'
    yield '<meta name="viewport" content="width=device-width, initial-scale=1">'
    yield f"<title>safe chaos: {'failed' if wrong else 'passed'}</title>\n<style>{STYLE}</style>"
    yield f'<h1 class="{verdict}">{title}</h1>'
    yield f"<p>{escape(_summary(run, report))}</p>"
    yield from _chart(run, report)
    if wrong:
        yield "<h2>Violations</h2>\n<ul>"
        yield from (f"<li>{escape(line)}</li>" for line in report.wrong[:MAX_LISTED_VIOLATIONS])
        yield f"</ul>{f'<p>... and {wrong - MAX_LISTED_VIOLATIONS} more</p>' if wrong > MAX_LISTED_VIOLATIONS else ''}"
    head, rows = phases(report)
    yield '<h2>Phases</h2>\n<div class="wide"><table>'
    yield _row("th", ("", *head))
    # A phase has the number of its fault in the chart. The first phase has no fault, and so no number.
    yield from (_row("td", (str(number or ""), *row)) for number, row in enumerate(rows))
    yield "</table></div>\n<h2>Figures</h2>\n<dl>"
    yield from (f"<dt>{escape(name)}</dt><dd>{escape(figure)}</dd>" for name, figure in figures(report))
    yield f"</dl>\n<h2>Repeat this run</h2>\n<p><code>{escape(again)}</code></p>\n</html>"


def _summary(run: RunRecord, report: Report) -> str:
    """Describe the run in three sentences, for the top of the page and as the chart's accessible label."""
    totals = report.figures
    writes = output.counted(totals["writes_acknowledged"], "write was", "writes were")
    times = "once" if totals["kills"] == 1 else f"{totals['kills']} times"
    leaders = sum(report.hit_leader.values())
    leader = f"{output.counted(leaders, 'fault')} hit the leader" if leaders else _LEADER_NOT_LOST.capitalize()
    return (
        f"Store nodes were {run.event} {times} in {output.lasting(totals['seconds'])}, while "
        f"{writes} sent to {output.counted(totals['pods'], 'pod')}. {leader}. 99% of the deliveries took "
        f"{totals['lag_p99_s']} s or less, and the slowest took {totals['lag_worst_s']} s."
    )


def _row(cell: str, texts: tuple[str, ...]) -> str:
    return f"<tr>{''.join(f'<{cell}>{escape(text)}</{cell}>' for text in texts)}</tr>"


# -- the chart ---------------------------------------------------------------------------------------------------------


def _chart(run: RunRecord, report: Report) -> Iterator[str]:
    """Yield the SVG chart: faults as vertical lines, the worst lag of each time slot as a bar, and errors as dots."""
    began = report.phases[0].begin
    seconds = max(run.ended - report.phases[0].begin, 0.001)

    def x_percent(at: float) -> float:
        """Return the horizontal position of a time, as a percentage."""
        return round(100 * min(max((at - began) / seconds, 0.0), 1.0), 2)

    worst_lags = _worst_lag_by_slot(run, began, seconds)
    # The vertical axis covers at least 0.1 s, has 5% of room above the highest bar, and at most five grid steps.
    axis_max = max((*worst_lags, 0.1)) * 1.05
    yield f'<figure><svg height="{BOTTOM}" role="img" aria-label="{escape(_summary(run, report))}">'
    step = next((candidate for candidate in GRID_STEPS_SECONDS if axis_max / candidate <= 5), axis_max)
    for number in range(int(axis_max / step) + 1):
        y = FLOOR - (FLOOR - TOP) * number * step / axis_max
        yield f'<line class="grid" x1="0" x2="100%" y1="{y:.1f}" y2="{y:.1f}"/>'
        yield f'<text class="end" x="-8" y="{y + 4:.1f}">{number * step:g} s</text>'
    for slot, lag in enumerate(worst_lags):
        if lag:
            height = max(1.0, (FLOOR - TOP) * lag / axis_max)
            # A bar fills 80% of its slot.
            place = f'x="{100 * slot / SLOTS:.2f}%" y="{FLOOR - height:.1f}" width="{80 / SLOTS:.2f}%"'
            yield f'<rect class="lag" {place} height="{height:.1f}"><title>{lag:.2f} s</title></rect>'
    # Divide and round up, so that at most MAX_NUMBERED_FAULTS faults get a number.
    label_every = -(-len(run.kills) // MAX_NUMBERED_FAULTS) or 1
    for number, (at, pods) in enumerate(run.kills, 1):
        x = f"{x_percent(at)}%"
        hit_leader = report.hit_leader.get(number)
        kind = "fault leader" if hit_leader else "fault"
        yield f'<line class="{kind}" x1="{x}" x2="{x}" y1="22" y2="{FLOOR}"/>'
        if number % label_every == 0:
            what = escape(f"{run.event}: {', '.join(pods)}{_LEADER_LABELS[hit_leader]}")
            yield f'<text class="number" x="{x}" y="16">{number}<title>{what}</title></text>'
    for at, what in _errors(run):
        center = f'cx="{x_percent(at)}%" cy="{ERRORS - 6}"'
        yield f'<circle class="error" {center} r="5"><title>{escape(what)}</title></circle>'
    yield f'<text x="0" y="{BOTTOM - 8}">0 s</text><text class="end" x="100%" y="{BOTTOM - 8}">{seconds:.0f} s</text>'
    yield "</svg><figcaption>"
    if any(report.hit_leader.values()):
        yield f'<b class="fault">Solid lines</b>: the leader was {escape(run.event)}.'
    if sum(report.hit_leader.values()) < len(run.kills):
        yield f'<b class="fault">Dashed lines</b>: store nodes were {escape(run.event)}.'
    yield '<b class="lag">Bars</b>: the longest delay between a write and the update of a file.'
    if any(_errors(run)):
        yield '<b class="error">Dots</b>: errors.'
    yield "</figcaption></figure>"


def _worst_lag_by_slot(run: RunRecord, began: float, seconds: float) -> list[float]:
    """Return the worst lag in seconds, over all pods, of the writes that were acknowledged in each time slot."""
    worst = [0.0] * SLOTS
    for ack in run.counted:
        slot = min(max(int((ack.at - began) / seconds * SLOTS), 0), SLOTS - 1)
        for log in run.readers.values():
            if ack.secret in log.seen and (late := lags.lag(ack, log.seen[ack.secret])) is not None:
                worst[slot] = max(worst[slot], late)
    return worst


def _errors(run: RunRecord) -> Iterator[tuple[float, str]]:
    """Yield the time and description of each failed write and each wrong file."""
    for at, what in run.failed:
        yield at, f"a write failed: {what}"
    for pod, log in run.readers.items():
        for violation in log.violations:
            if "at" in violation:
                yield float(violation["at"]), f"{pod}: {violation['what']}"
