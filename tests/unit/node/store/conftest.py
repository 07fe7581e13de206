"""Fixtures for a store at the test's storage level."""

import functools
from collections.abc import Callable

import pytest

from .log import Log


@pytest.fixture
def make_log(store_level: int) -> Callable[..., Log]:
    return functools.partial(Log, level=store_level)


@pytest.fixture
def log(store_level: int) -> Log:
    return Log(store_level)
