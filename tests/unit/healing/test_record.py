"""Each rule of the healing table can fail."""

from raftsafe.dev.chaos.history import Ack

from ...e2e.healing.record import Record, table


def seen(tmp_path, *contents, **times):
    record = Record("off", "leader", [Ack("demo/db", 1, 1, 0.0, 0.5), Ack("demo/db", 2, 2, 0.5, 2.5)], **times)
    for now, content in enumerate(contents):
        (tmp_path / "db").write_text(content)
        record.read({"m1": tmp_path / "db"}, now)
    return record


def test_a_newer_value_counts_for_the_writes_before_it(tmp_path):
    record = seen(tmp_path, "0", "0", "0", "2", named=3.2, healed=99.7)
    assert record.delivered() and record.verdict() == []
    assert table([record]).splitlines()[-1].replace(" ", "") == "|off|leader|2|0|2.0|2.50|3|100|0|"


def test_what_is_wrong_is_named(tmp_path):
    record = seen(tmp_path, "1", "", "0")
    assert not record.delivered()
    for line, word in zip(record.verdict(), ("torn", "went back", "doctor", "did not heal"), strict=True):
        assert word in line
    assert record.row()[-3:] == ("never", "never", "needed")
    assert "nothing was written" in Record(named=1, healed=1).verdict()[0]


def test_a_pod_that_is_left_behind_fails_the_row(tmp_path):
    (line,) = seen(tmp_path, *"0" * 40, "2", named=1, healed=1).verdict()
    assert "a pod waited 40 s" in line
