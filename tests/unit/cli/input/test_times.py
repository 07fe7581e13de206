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
        ("2027-01-31 10:00:00 +0000 UTC", 1_801_389_600_000),
        ("2027-01-31 11:00:00.5 +0100 CET m=+0.000012", 1_801_389_600_500),
        ("2027-01-31 07:00:00 -0300 -03", 1_801_389_600_000),
        ("Sun, 31 Jan 2027 12:00:00 +0200", 1_801_389_600_000),
        ("Sun, 31 Jan 2027 10:00:00 GMT", 1_801_389_600_000),
        ("Mon Feb  1 10:00:00 UTC 2027", 1_801_476_000_000),
        ("Jan 31, 2027 10:00 UTC", 1_801_389_600_000),
        ("Jan 31 10:00:00 2027 GMT", 1_801_389_600_000),
        ("never", None),
    ],
)
def test_valid_times_are_parsed(text, ms):
    assert times.parse(text, NOW) == ms and not timestamps.zone_problem(text)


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
        "2027-01-31T12:00Z",
        "2027-W05-7T12:00:00Z",
        "٣d",
    ],
)
def test_invalid_times_are_refused(text):
    with pytest.raises(ValueError, match="use 2027"):
        times.parse(text, NOW)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("2099-01-31T12:00:00", "no time zone"),
        ("2099-01-31 12:00:00.123456789", "no time zone"),
        ("2099-01-31T12:00", "no time zone"),
        ("Sat Jan 31 12:00:00 2099", "no time zone"),
        ("Sat, 31 Jan 2099 12:00:00", "no time zone"),
        ("2099-01-31 12:00:00 CST", "ambiguous time zone"),
        ("Sat Jan 31 12:00:00 CET 2099", "ambiguous time zone"),
    ],
)
def test_every_reader_of_times_names_the_zone_as_the_cause(text, cause, tmp_path, capsys):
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
        assert run(words) == 2 and cause in capsys.readouterr().err, words
    with pytest.raises(ValueError, match=f"spec.expires has .*{cause}"):
        attributes.from_spec({"expires": text})


@pytest.mark.parametrize("text", ["soon", "2027-02-30T00:00:00Z", "2027-01-31T12:00+01:00", "Feb 30 10:00:00 2027 GMT"])
def test_other_mistakes_are_not_blamed_on_the_zone(text, capsys):
    assert run(["put", "a/b", "--expires", text]) == 2 and "expected a time" in capsys.readouterr().err
