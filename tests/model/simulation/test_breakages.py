"""Breakages that only a rare fault exposes, each with that fault. A seed draws only a few of all faults."""

import pytest

from . import ambush, breakages
from .campaign import Campaign


def run_with_only(fault, seed: int) -> None:
    campaign = Campaign(seed, duration=3.0)
    campaign.plan_faults = lambda: campaign.world.at(1.0, lambda: fault(campaign))
    campaign.run()


@pytest.mark.parametrize(
    ("breakage", "fault", "finding"),
    [
        (breakages.vote_for_anyone, ambush.laggard_campaigns, "without committed entry"),
        (breakages.go_on_with_deleted_files, Campaign.delete_files, "has not noticed"),
    ],
)
def test_one_fault_exposes_the_breakage(breakage, fault, finding):
    run_with_only(fault, 1)
    with breakage(), pytest.raises(AssertionError, match=finding):
        for seed in range(1, 11):
            run_with_only(fault, seed)
