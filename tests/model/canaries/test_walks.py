"""A short run of the random walks. `python -m tests.model.canaries --seeds 1 --first SEED` shows one step by step."""

import pytest

from .walk import Walk


@pytest.mark.parametrize("seed", range(40))
def test_every_oracle_holds(seed):
    Walk(seed).run()
