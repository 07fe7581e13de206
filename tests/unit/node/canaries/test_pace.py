"""How long a store node whose reports are slow sleeps between two passes."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from raftsafe.node.canaries import driver as canary_driver
from raftsafe.node.delivery.first_set import MAX_ADMISSION_SECONDS
from raftsafe.node.store import commands
from raftsafe.node.store.canary import FirstPod

from .world import NAME, World

REPORT_SECONDS = 2.0
"""As on starved CPUs."""


def times_of_passes(monkeypatch, vacancy_after):
    """Run one node for five minutes of virtual time, and open a vacancy after the given seconds."""
    world = World()
    world.put(b"one")
    world.put(b"two", canary=True)
    began = world.now
    passes = []

    async def report(_):
        passes.append(world.now - began)
        world.now += REPORT_SECONDS

    async def sleep(seconds):
        world.now += seconds
        if world.now - began > 300:
            raise asyncio.CancelledError
        if world.now - began >= vacancy_after and not world.record.trying.first_pods:
            vacancy = FirstPod("shop/Deployment/web", "shop/web", 0)
            world.do(commands.Admit, name=NAME, index=world.record.index, wave=1, first_pods=(vacancy,))

    follower = world.drivers["safe-1"]
    monkeypatch.setattr(follower, "_report", report)
    monkeypatch.setattr(canary_driver, "asyncio", SimpleNamespace(sleep=sleep))
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(follower.run())
    return passes


def test_reports_take_a_small_share_of_the_time(monkeypatch):
    passes = times_of_passes(monkeypatch, vacancy_after=1000)
    assert len(passes) * REPORT_SECONDS < 0.06 * 300


def test_a_new_pod_can_be_admitted_before_it_stops_waiting(monkeypatch):
    opened = 50
    passes = [time for time in times_of_passes(monkeypatch, opened) if time > opened]
    longest = max(later - earlier for earlier, later in itertools.pairwise([opened, *passes]))
    assert 3 * longest < MAX_ADMISSION_SECONDS  # one pass each to report, to list the pod and to admit it
