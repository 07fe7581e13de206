"""Parsing lists and watch events of object metadata."""

import contextlib
import itertools
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.node.kube.metadata import EventParser, parse_page
from raftsafe.node.kube.reviews import Malformed

SENSITIVE = "hunter2"


def event_line(uid: str, note: str = SENSITIVE, **metadata: object) -> bytes:
    metadata = {"uid": uid, "resourceVersion": "7", "annotations": {"note": note}, **metadata}
    return json.dumps({"type": "ADDED", "object": {"metadata": metadata}}, ensure_ascii=False).encode() + b"\n"


@settings(max_examples=60, deadline=None)
@given(st.lists(st.text(), max_size=5), st.lists(st.integers(0, 600)))
def test_events_do_not_depend_on_chunk_boundaries(notes, cuts):
    body = b"".join(event_line(f"u{number}", note) for number, note in enumerate(notes))
    parser = EventParser()
    chunks = [body[start:end] for start, end in itertools.pairwise([0, *sorted(cuts), None])]
    uids = [event.object.metadata.uid for chunk in chunks for event in parser.feed(chunk)]
    assert uids == [f"u{number}" for number in range(len(notes))] and parser.is_between_events


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 110), st.binary(min_size=1, max_size=3))
def test_damaged_event_is_malformed_or_has_a_uid(position, damage):
    line = event_line("u")
    with contextlib.suppress(Malformed):
        events = EventParser().feed(line[:position] + damage + line[position + 1 :])
        assert all(event.object.metadata.uid for event in events)


def test_annotations_and_names_are_not_kept():
    assert SENSITIVE not in repr(EventParser().feed(event_line("u", name=SENSITIVE, labels={"a": SENSITIVE})))


@pytest.mark.parametrize(
    "line", [event_line(""), event_line("u", resourceVersion=""), event_line("u", deletionTimestamp=SENSITIVE)]
)
def test_invalid_event_is_rejected_without_quoting_it(line):
    with pytest.raises(Malformed) as caught:
        EventParser().feed(line)
    assert SENSITIVE not in str(caught.value)


def test_endless_event_is_rejected():
    with pytest.raises(Malformed, match="longer than"):
        EventParser().feed(bytes(5 << 20))


@pytest.mark.parametrize(
    "change", [{"kind": "PodList"}, {"metadata": {}}, {"items": [{"metadata": {"name": "without-uid"}}]}]
)
def test_page_must_be_a_complete_list_of_metadata(change):
    page = {"kind": "PartialObjectMetadataList", "metadata": {"resourceVersion": "1"}, "items": None}
    assert parse_page(json.dumps(page).encode()).metadata.resource_version == "1"
    with pytest.raises(Malformed):
        parse_page(json.dumps(page | change).encode())
