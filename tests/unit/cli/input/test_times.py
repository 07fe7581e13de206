"""Which time formats are accepted. None depends on the local time zone."""

import pytest

from raftsafe.cli.input import times
from raftsafe.cli.run import run
from raftsafe.client import attributes, timestamps

NOW = 1_800_000_000.25


@pytest.mark.parametrize(
    ("text", "ms"),
    [
        ("1970-01-01T00:00:01Z", 1000),
        ("2027-01-31T12:00:00+02:00", 1_801_389_600_000),
        ("2027-01-31t10:00:00.5z", 1_801_389_600_500),
        ("2027-01-31 10:00:00Z", 1_801_389_600_000),
        ("2027-01-31", 1_801_353_600_000),
        ("90s", 1_800_000_090_250),
        ("30m", 1_800_001_800_250),
        ("30d", 1_802_592_000_250),
        ("2w", 1_801_209_600_250),
        ("1.5h", 1_800_005_400_250),
        ("2d3h", 1_800_183_600_250),
        ("2027-01-31T10:00:00.123456789Z", 1_801_389_600_123),
        ("2027-01-31 11:00:00 +0100", 1_801_389_600_000),
        ("2027-01-31T10:00Z", 1_801_389_600_000),
        ("never", None),
    ],
)
def test_valid_times_are_parsed(text, ms):
    assert times.parse(text, NOW) == ms and not timestamps.lacks_zone(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "soon",
        "30",
        "d",
        "-5d",
        "1h30",
        "2027-02-30",
        "1969-12-31",
        "20270131",
        "2027-01-31T12:00:00",
        "2027-13-01T00:00:00Z",
        "30 d",
        "2027-01-31 12:00:00 CST",
        "Sun Jan 31 12:00:00 2027",
        "Sun, 31 Feb 2027 12:00:00 +0000",
        "99999999999999999999y",
        "2027-02-30T00:00:00Z",
        "1969-12-31T23:59:59Z",
        "2027-01-31 10:00:00 +0000 UTC",
        "٣d",
    ],
)
def test_invalid_times_are_refused(text):
    with pytest.raises(ValueError, match="use 2027"):
        times.parse(text, NOW)


@pytest.mark.parametrize("text", ["2099-01-31T12:00:00", "2099-01-31 12:00:00.123456789", "2099-01-31T12:00"])
def test_every_reader_of_times_names_the_zone_as_the_cause(text, tmp_path, capsys):
    file = tmp_path / "secrets.yaml"
    file.write_text(f"secrets:\n  a/b:\n    value: x\n    expires: {text}\n")
    for words in (
        ["put", "a/b", "--expires", text],
        ["patch", "a/b", "--not-before", text],
        ["seal", "a/b", "--expires", text],
        ["audit", "exposure", "--since", text],
        ["audit", "exposure", "--until", text],
        ["apply", "-f", str(file)],
    ):
        assert run(words) == 2 and "no time zone" in capsys.readouterr().err, words
    with pytest.raises(ValueError, match="expires has no time zone"):
        attributes.from_spec({"expires": text})


@pytest.mark.parametrize("text", ["soon", "2027-02-30T00:00:00Z", "20270131", "Jan 31 10:00:00 2027 GMT"])
def test_other_mistakes_are_not_blamed_on_the_zone(text, capsys):
    assert run(["put", "a/b", "--expires", text]) == 2 and "expected a time" in capsys.readouterr().err
