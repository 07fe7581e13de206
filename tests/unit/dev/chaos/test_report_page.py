"""The HTML report describes the run, escapes names, and loads no external resources."""

from html.parser import HTMLParser

from raftsafe.dev.chaos.history import Ack
from raftsafe.dev.chaos.logs import ReaderLog
from raftsafe.dev.chaos.report import figures, lines, page
from raftsafe.dev.chaos.verdict import RunRecord, judge

EVIL = """"><script>alert('1')</script>&amp;"""
VOID = {"meta"}


class Page(HTMLParser):
    """Tags in order with their attributes, the text that is shown, and whether each tag is closed where it should be."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.shown = ""
        self._open: list[str] = []
        self.feed(text)
        self.close()
        assert self._open == []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))
        if tag not in VOID:
            self._open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_endtag(self, tag: str) -> None:
        assert self._open.pop() == tag

    def handle_data(self, data: str) -> None:
        self.shown += data

    def of(self, kind: str) -> list[dict[str, str | None]]:
        return [attributes for _, attributes in self.tags if attributes.get("class") == kind]


def run() -> RunRecord:
    """Twenty seconds, a write a second; the one at 110 s arrives after 3 s, when a node is killed."""
    made = RunRecord(7, 100.0, 120.0, planned=1, kills=[(110.0, ("safe-1",))])
    made.acks = [Ack("demo/a", number, number, 99.9 + number, 100.0 + number) for number in range(1, 20)]
    made.tried = made.final = {"demo/a": 19}
    seen = [(number, 100.1 + number if number < 10 else max(113.0, 100.1 + number)) for number in range(1, 20)]
    made.readers = {"web": ReaderLog({"demo/a": seen}, reads=4000, sweeps=1000)}
    return made


def test_chart_aligns_a_fault_with_its_lag() -> None:
    made = run()
    found = Page(page(made, judge(made), "safe chaos local --seed=7"))
    assert "Passed" in found.shown and "safe chaos local --seed=7" in found.shown
    (fault,) = (each for each in found.of("fault") if "x1" in each)
    assert fault["x1"] == "50.0%"
    columns = [each for each in found.of("lag") if "height" in each]
    highest = max(columns, key=lambda each: float(each["height"] or 0))
    assert len(columns) == 19 and highest["x"] == "50.00%"
    assert not found.of("error")


def test_single_violation_is_counted_in_the_singular() -> None:
    made = run()
    made.readers["web"].violations = [{"kind": "torn", "what": "demo/set/user: empty", "at": 115.0}]
    assert ">Failed: 1 violation<" in page(made, judge(made), "safe chaos")
    assert "FAILED: 1 violation; again: safe chaos" in lines(judge(made), "safe chaos")


def test_violations_are_listed_as_escaped_text() -> None:
    made = run()
    made.failed = [(105.0, EVIL)]
    made.kills = [(110.0, (EVIL,))]
    made.readers["web"].violations = [{"kind": "torn", "what": EVIL, "at": 115.0}]
    found = Page(page(made, judge(made), f"safe chaos {EVIL}"))
    assert "Failed: 2 violations" in found.shown and found.shown.count(EVIL) >= 4
    assert [each["cx"] for each in found.of("error") if "cx" in each] == ["25.0%", "75.0%"]
    assert "script" not in {tag for tag, _ in found.tags}
    assert not {"src", "href", "onload", "style"} & {name for _, attributes in found.tags for name in attributes}


def test_a_run_in_which_nothing_happened_has_a_page_too() -> None:
    empty = RunRecord(1, 100.0, 100.0)
    assert "Failed" in Page(page(empty, judge(empty), "")).shown


def test_the_chart_marks_the_loss_of_a_leader_and_the_verdict_names_its_absence() -> None:
    made = run()
    assert "no fault is known to have hit the leader" in list(lines(judge(made), "again"))[-1]
    assert not Page(page(made, judge(made), "again")).of("fault leader")
    made.hit_leader = {1: True}
    assert list(lines(judge(made), "again"))[-1] == "passed: 0 violations; again: again"
    found = Page(page(made, judge(made), "again"))
    assert [each["x1"] for each in found.of("fault leader")] == ["50.0%"]
    assert "Solid lines: the leader was killed" in found.shown


def test_figures_have_words_and_units() -> None:
    shown = dict(figures(judge(run())))
    assert not [name for name in shown if "_" in name or name.endswith(" s")]
    assert shown["longest delay"] == "3.0 s"
