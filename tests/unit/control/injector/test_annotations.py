import pytest

from raftsafe.control.injector.annotations import (
    KNOWN,
    VARIABLES,
    PodDenied,
    asks_for_injection,
    parse_bytes,
    parse_quantity,
    read_options,
)

from .webhook import denial, pod


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("mode", "sidecar"),
        ("path", "relative"),
        ("path", "/a/../b"),
        ("path", "/"),
        ("size", "1Gi"),
        ("size", "16MB"),
        ("size", "1"),
        ("containers", "A_b"),
        ("containers", " , "),
        ("user", "root"),
        ("user", "-1"),
        ("resources", "cpu=5m"),
        ("resources", "requests.cpu"),
        ("resources", "limits.memory=lots"),
        ("secrets", "Bad_Name"),
        ("secrets", "a/b/c"),
        ("file-mode", "0755"),
        ("file-mode", "x"),
        ("deadline", "soon"),
        ("max-staleness", "-1"),
    ],
)
def test_invalid_annotation_denies_the_pod_and_is_named(name, value):
    assert f"raftsafe.io/{name}" in denial(pod({f"raftsafe.io/{name}": value}))


def test_misspelled_annotation_gets_a_suggestion():
    assert "did you mean raftsafe.io/secrets?" in denial(pod({"raftsafe.io/secret": "db"}))
    assert "valid names:" in denial(pod({"raftsafe.io/qqqq": "db"}))


def test_number_of_annotations_stays_small():
    assert 10 <= len(KNOWN) <= 20


@pytest.mark.parametrize(
    ("labels", "annotations", "answer"),
    [
        ({}, {}, False),
        ({"raftsafe.io/inject": "true"}, {}, True),
        ({}, {"raftsafe.io/inject": "true"}, True),
        ({"raftsafe.io/inject": "true"}, {"raftsafe.io/inject": "false"}, False),
    ],
)
def test_injection_is_requested_by_label_or_annotation(labels, annotations, answer):
    assert asks_for_injection(labels, annotations) is answer


def test_invalid_inject_value_is_denied():
    with pytest.raises(PodDenied, match="inject must be"):
        asks_for_injection({}, {"raftsafe.io/inject": "yes"})


def test_valid_quantities_are_parsed():
    assert [parse_bytes(text) for text in ("7", "2Ki", "3Mi", "1Gi")] == [7, 2048, 3 << 20, 1 << 30]
    assert [parse_bytes(text) for text in ("128M", "1.5Gi", "1e3", "2E3", ".5k", "100m")] == (
        [128_000_000, 3 << 29, 1000, 2000, 500, 1]
    )
    assert [1000 * parse_quantity(text) for text in ("500m", "2", "0.5", "0", "1e-1")] == [500, 2000, 500, 0, 100]


@pytest.mark.parametrize(
    "text", ["", "0", "0m", "-1", "16MB", "1 Gi", "1ki", "Mi", ".", "1e99", "9E", "1e", "inf", "0x10"]
)
def test_invalid_quantities_are_rejected(text):
    with pytest.raises(ValueError, match="for example 16Mi"):
        parse_bytes(text)


def test_empty_annotations_count_as_absent():
    assert read_options({"raftsafe.io/secrets": " "}, "shop").environment == {}


@pytest.mark.parametrize("name", VARIABLES)
def test_denial_names_the_annotation_and_not_the_sidecars_variable(name):
    message = denial(pod({f"raftsafe.io/{name}": "No Such=Value"}))
    assert f"annotation raftsafe.io/{name}" in message and "SAFE_" not in message
