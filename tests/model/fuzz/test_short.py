"""Runs a few thousand inputs for each target, and checks that the fuzzer detects a planted bug."""

import random

import pytest

from raftsafe.sidecar.wire import frames, names

from . import guided, mutate, targets
from .targets import TARGETS

SEED = 20240607
COUNT = 1500


@pytest.mark.parametrize("name", list(TARGETS))
def test_nothing_but_a_protocol_error(name: str) -> None:
    target, corpus = TARGETS[name]
    outcome = guided.run(target, corpus, SEED, count=COUNT)
    assert outcome.executions == COUNT
    assert outcome.reached.edges > outcome.of_corpus.edges > 0


def test_a_seed_is_the_same_inputs_again() -> None:
    def inputs(seed: int) -> list[bytes]:
        seen: list[bytes] = []
        target, corpus = TARGETS["session"]

        def recorded(data: bytes) -> None:
            seen.append(data)
            target(data)

        guided.run(recorded, corpus, seed, count=300)
        return seen

    assert inputs(1) == inputs(1) != inputs(2)


def test_mutations_reach_behind_the_parser() -> None:
    """Enough of them are still messages, or the fuzzer tries nothing but the first check."""
    rng, whole = random.Random(SEED), 0
    for data in TARGETS["client_end"][1] * 3:
        for payload in mutate.frames(mutate.mutate(data, rng)[mutate.CONTROL :]):
            try:
                frames.decode(payload)
                whole += 1
            except frames.ProtocolError:
                pass
    assert whole > 200


@pytest.mark.parametrize(
    ("name", "where", "what"),
    [
        ("client_end", names, "is_secret"),
        ("server_end", names, "is_secret"),
        ("session", names, "is_field"),
        ("node", names, "is_secret"),
        ("frames", targets, "decode"),
    ],
)
def test_a_check_that_raises_something_else_is_found(
    monkeypatch: pytest.MonkeyPatch, name: str, where: object, what: str
) -> None:
    def careless(*_: object) -> None:
        raise KeyError("careless")

    monkeypatch.setattr(where, what, careless)
    target, corpus = TARGETS[name]
    with pytest.raises(guided.Finding) as found:
        guided.run(target, corpus, SEED, count=COUNT)
    assert "careless" in str(found.value) and found.value.data


def bug_behind_six_checks(data: bytes) -> None:
    """Each check has its own branch. A mutation makes at most four changes, so none passes all six from zeros."""
    if data[0] < 192:
        return
    if data[1] < 192:
        return
    if data[2] < 192:
        return
    if data[3] < 192:
        return
    if data[4] < 192:
        return
    if data[5] < 192:
        return
    raise KeyError("planted")


def test_coverage_leads_to_a_bug_that_blind_mutation_misses() -> None:
    zeros, count = [bytes(mutate.CONTROL)], 10_000
    guided.run(bug_behind_six_checks, zeros, SEED, count=count, watched=())
    with pytest.raises(guided.Finding, match="planted"):
        guided.run(bug_behind_six_checks, zeros, SEED, count=count, watched=(__file__,))
