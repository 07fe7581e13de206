"""The guides' other pipelines: a pause for a script in docs/canary.md, and Kustomize overlays in docs/git.md."""

import re
from collections import Counter
from pathlib import Path

import yaml

from ...checkout import ROOT
from .environment import UNDONE
from .outcomes import assert_nothing_failed, assert_passed, delivered
from .pipeline import Step
from .release import RESTARTED, Release
from .shop import Shop

SCRIPT = "docs/examples/smoke-test"


def guide_commands(release: Release) -> tuple[str, str]:
    """Return the put of the pipeline in docs/canary.md, which here takes the key as its input, and the rest."""
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/canary.md").read_text("utf-8"), re.MULTILINE | re.DOTALL)
    (script,) = (block for block in blocks if block.startswith("version="))
    script = script.replace("example/payments", release.secret).replace(SCRIPT, str(ROOT / SCRIPT))
    script = script.replace(" &&\n", "\n")  # the job's shell stops at a failure, and tests put steps between the lines
    put, _, rest = script.partition("\n")
    return f"API_KEY=$(cat)\n{put}", rest


def put_paused(release: Release, key: str) -> int:
    put, _ = guide_commands(release)
    return int(release.ci.must(f'{put}\necho "$version"', stdin=key))


def check(release: Release, version: int) -> Step:
    _, rest = guide_commands(release)
    return release.ci.run(f"version={version}\n{rest}")


def test_pause_for_a_script(shop: Shop):
    """Only the script uses the key, because no pod has `verify`. So one pod of each workload gets a wrong key."""
    release = shop.release()
    release.values["podAnnotations"] = RESTARTED
    release.install()

    wrong = release.wrong_key()
    with release.measured("a wrong key"):
        assert check(release, put_paused(release, wrong)).code == UNDONE
        release.wait_until_all_have(release.key)
    assert Counter(web=1) <= release.reach(wrong) <= Counter(web=1, worker=1)

    wrong = release.wrong_key()
    with release.measured("a wrong key, and a deployment that removes the first pod"):
        version = put_paused(release, wrong)
        release.wait_until_tried(wrong)
        release.values["build"] = 2
        shop.ci.must(release.upgrade(options=""))
        assert check(release, version).code == UNDONE
        release.wait_until_all_have(release.key)
    assert release.reach(wrong) <= Counter(web=2, worker=2)

    right = release.right_key()
    with release.measured("a right key that replaces another job's"):
        replaced = put_paused(release, release.right_key())
        version = put_paused(release, right)
        assert check(release, replaced).code == UNDONE
        assert_passed(check(release, version))
        release.wait_until_all_have(right)


def sealed_manifest(release: Release, key: str) -> str:
    return release.ci.must(f"safe seal {release.secret} --for shop", stdin=key)


def write_base(folder: Path, staging: Release) -> None:
    """The base has staging's SafeSecret."""
    values = yaml.safe_dump(staging.values)
    folder.mkdir()
    (folder / "shop.yaml").write_text(staging.ci.must("helm template shop ./chart --no-hooks -f -", stdin=values))
    (folder / "key.yaml").write_text(sealed_manifest(staging, staging.key))
    (folder / "kustomization.yaml").write_text("resources: [key.yaml, shop.yaml]")


def write_overlay(folder: Path, release: Release, key: str) -> None:
    """An overlay replaces only the namespace and the sealed value."""
    sealed = yaml.safe_load(sealed_manifest(release, key))["spec"]["sealed"]
    patch = yaml.safe_dump([{"op": "replace", "path": "/spec/sealed", "value": sealed}])
    kustomization = {
        "namespace": release.namespace,
        "resources": ["../base"],
        "patches": [{"target": {"kind": "SafeSecret"}, "patch": patch}],
    }
    folder.mkdir(exist_ok=True)
    (folder / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))


def apply_overlay(release: Release, overlay: str) -> Step:
    """Unlike Helm, kubectl does not wait for a SafeSecret."""
    return release.ci.run(f"kubectl apply -k {overlay}\nsafe rollout status {release.secret} --wait")


def test_overlays_keep_environments_apart(shop: Shop):
    staging = shop.release("staging")
    production = shop.release("production")
    write_base(shop.folder / "base", staging)
    for release in (staging, production):
        write_overlay(shop.folder / release.name, release, release.key)
        shop.ci.must(f"kubectl apply -k {release.name}")
        release.wait_until_all_have(release.key)
        release.send_requests()
    shop.ci.must("cp -r production first-commit")

    key = production.right_key()
    write_overlay(shop.folder / "production", production, key)
    with delivered(production, key):
        assert_passed(apply_overlay(production, "production"))
    with delivered(production, production.first_key, "its revert"):
        assert_passed(apply_overlay(production, "first-commit"))

    assert staging.keys_seen() == {staging.first_key}
    assert_nothing_failed(staging)
    # With a grant, staging's pods would have the value in a file, even if no process used it.
    assert production.stored()["grants"] == [production.account]
