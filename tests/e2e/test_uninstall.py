"""Uninstalling leaves nothing behind."""

import pytest

from .driver import REASON, Driver
from .steps import uninstalls_completely

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")


def test_uninstall_leaves_nothing(driver: Driver) -> None:
    uninstalls_completely(driver)
