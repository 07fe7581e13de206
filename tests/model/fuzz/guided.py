"""A coverage-guided fuzzer: it keeps each input that reaches something new, and mutates the kept ones further.

The project has its own loop because atheris rewrites bytecode, and refuses to run on Python 3.15.
"""

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from .branches import PRODUCT, Feature, watching
from .mutate import mutate


class Finding(Exception):
    """`data`: the input."""

    def __init__(self, data: bytes, error: BaseException) -> None:
        super().__init__(f"{type(error).__name__}: {error}")
        self.data = data


@dataclass(frozen=True)
class Coverage:
    edges: int
    features: int

    @classmethod
    def of(cls, features: set[Feature]) -> Coverage:
        return cls(len({edge for edge, _ in features}), len(features))


@dataclass(frozen=True)
class Outcome:
    executions: int
    of_corpus: Coverage
    reached: Coverage


def run(
    target: Callable[[bytes], None],
    corpus: Sequence[bytes],
    seed: int,
    *,
    count: int = 0,
    seconds: float = 0,
    watched: tuple[str, ...] = PRODUCT,
) -> Outcome:
    """Tries the corpus, then mutations, until both `count` inputs and `seconds` are reached. Raises Finding."""
    rng, kept = random.Random(seed), list(corpus)
    known: set[Feature] = set()
    deadline = time.monotonic() + seconds
    with watching(watched) as branches:

        def features_of(data: bytes) -> set[Feature]:
            try:
                target(data)
            except Exception as error:
                raise Finding(data, error) from error
            return branches.take_features()

        for data in corpus:
            known |= features_of(data)
        executions, of_corpus = len(corpus), Coverage.of(known)
        while executions < count or time.monotonic() < deadline:
            data = mutate(rng.choice(kept), rng)
            if new := features_of(data) - known:
                known |= new
                kept.append(data)
            executions += 1
    return Outcome(executions, of_corpus, Coverage.of(known))
