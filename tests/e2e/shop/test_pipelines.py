"""The guides' pipelines are green for a right key and red for a wrong one, and a revert brings the first key back.

With a put, only the check uses the key: no pod has `verify`, and the worker has no port.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from ...checkout import ROOT
from . import from_git
from .environment import PASSED, UNDONE
from .pipeline import Step
from .release import Release
from .servers import HERE
from .shop import Shop

CHECK = "docs/examples/smoke-test"


def guide_commands(release: Release) -> tuple[str, str]:
    """Return the put of the pipeline in docs/canary.md, which here takes the key as its input, and the rest.

    The script of the check is the shop's own.
    """
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/canary.md").read_text("utf-8"), re.MULTILINE | re.DOTALL)
    (script,) = (block for block in blocks if block.startswith("version="))
    script = script.replace("example/payments", release.secret).replace(CHECK, str(HERE / "smoke-test"))
    script = script.replace(" &&\n", "\n")  # the job's shell stops at a failure, and tests put steps between the lines
    put, _, rest = script.partition("\n")
    return f"API_KEY=$(cat)\n{put}", rest


def put_and_check(release: Release, key: str) -> Step:
    put, rest = guide_commands(release)
    return release.ci.run(f"{put}\n{rest}", stdin=key)


def put_deploy_and_check(release: Release, key: str) -> Step:
    """The deployment removes the first pod, and the check does not wait for its end."""
    put, rest = guide_commands(release)
    version = release.ci.must(f'{put}\necho "$version"', stdin=key).strip()
    release.wait_until_tried(key)
    release.values["build"] = int(version)
    release.ci.must(release.upgrade(options=""))
    return release.ci.run(f"version={version}\n{rest}")


def two_racing_jobs(release: Release, key: str) -> Step:
    """The job with this key replaces the right key of another job, which must then fail."""
    put, rest = guide_commands(release)
    lost = release.ci.must(f'{put}\necho "$version"', stdin=release.right_key()).strip()
    won = release.ci.must(f'{put}\necho "$version"', stdin=key).strip()
    assert release.ci.run(f"version={lost}\n{rest}").code == 1
    return release.ci.run(f"version={won}\n{rest}")


def revert_put(release: Release) -> None:
    """Put the first key again. Its canary would only repeat that of the right key, so it is promoted after its check."""
    put, rest = guide_commands(release)
    check, _, wait = rest.partition("\n")
    checked = release.ci.must(f'{put}\n{check}\necho "$version"', stdin=release.first_key)
    if "is resumed" in checked:
        release.ci.must(f"safe rollout promote {release.secret}")
    release.ci.must(f"version={checked.splitlines()[-1]}\n{wait}")


def production(shop: Shop) -> Release:
    return shop.install("production")


def staging(shop: Shop) -> Release:
    return shop.install("staging")


@dataclass(frozen=True)
class Way:
    """How a team changes its key."""

    install: Callable[[Shop], Release]
    change: Callable[[Release, str], Step]
    revert: Callable[[Release], None]


OVERLAYS = from_git.Overlays()
WAYS = {
    "put-check": Way(staging, put_and_check, revert_put),
    "put-deploy-check": Way(production, put_deploy_and_check, revert_put),
    "racing-jobs": Way(production, two_racing_jobs, revert_put),
    "safesecret-helm": Way(from_git.install_chart, from_git.upgrade_chart, from_git.roll_back_chart),
    "safesecret-overlays": Way(OVERLAYS.install, OVERLAYS.change, OVERLAYS.revert),
}


@pytest.mark.parametrize("is_right", [False, True], ids=["wrong", "right"])
@pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)
def test_pipeline(shop: Shop, way: Way, is_right: bool):
    release = way.install(shop)
    key = release.right_key() if is_right else release.wrong_key()

    with release.measured("the pipeline") as run:
        pipeline = way.change(release, key)
        run.remark = f"it reached {dict(release.reach(key))}"
    if is_right:
        assert pipeline.code == PASSED
        release.wait_until_all_have(key)
    else:
        assert pipeline.code == UNDONE
        release.wait_until_all_have(release.first_key)
        assert set(release.reach(key)) == {"web"}
        builds = 2 if "build" in release.values else 1
        assert release.reach(key)["web"] <= builds

    with release.measured("its revert"):
        way.revert(release)
        release.wait_until_all_have(release.first_key)
