"""The pipelines of docs/git.md, for test_pipelines.py. The chart has `verify`, so they only deploy."""

import yaml

from . import sharing
from .environment import until
from .pipeline import Step
from .release import HELM_TIMEOUT, SECRET, Release, Source, verify
from .shop import Shop

HELM_DEFAULT_SECONDS = 300


def seal(release: Release, key: str) -> str:
    return release.ci.must(f"safe seal {release.secret} --for shop --canary", stdin=key)


def revert_with(release: Release, command: str) -> None:
    """Deploy the first manifest again. If another key has reached all pods, promote the first, as in an incident."""
    is_incident = not release.pods_with(release.first_key, "worker")
    release.ci.must(command)
    if is_incident:
        query = "get", "safesecret", SECRET, "-o", "jsonpath={.status.conditions[0].reason}"
        until(lambda: release.kubectl(*query) in ("Canary", "CanaryPaused"), "the canary of the revert", pause=2)
        release.ci.must(f"safe rollout promote {release.secret}")
    release.ci.must(f"safe rollout status {release.secret} --wait")


def install_chart(shop: Shop) -> Release:
    return shop.install("staging", Source.SAFESECRET, verify(hold=True))


def upgrade_chart(release: Release, key: str) -> Step:
    release.values["safeSecret"] = yaml.safe_load(seal(release, key))["spec"]
    helm = release.ci.run(release.upgrade(f"--wait {HELM_TIMEOUT}"))
    if helm.code:
        assert helm.seconds < HELM_DEFAULT_SECONDS, "Helm did not learn that the key was undone"
    return helm


def roll_back_chart(release: Release) -> None:
    revert_with(release, f"helm rollback shop 1 -n {release.namespace}")


class Overlays:
    """The base has staging's SafeSecret. Each overlay replaces only the namespace and the sealed value."""

    def install(self, shop: Shop) -> Release:
        self._folder = shop.folder
        with sharing.turn_to_install(shop.lab):
            self._staging = shop.release("staging")
            production = shop.release("production")
            self._write_base(self._staging)
            production.values = self._staging.values
            for release in (self._staging, production):
                self._write_overlay(release, release.first_key)
                shop.ci.must(f"kubectl apply -k {release.name}")
                release.wait_until_all_have(release.first_key)
                release.send_requests()
        shop.ci.must("cp -r production first-commit")
        self._assert_separate(production)
        return production

    def change(self, production: Release, key: str) -> Step:
        self._write_overlay(production, key)
        step = production.ci.run(f"kubectl apply -k production\nsafe rollout status {production.secret} --wait")
        self._assert_separate(production)
        return step

    def revert(self, production: Release) -> None:
        revert_with(production, "kubectl apply -k first-commit")
        self._assert_separate(production)

    def _write_base(self, staging: Release) -> None:
        staging.configure(Source.SAFESECRET, verify(hold=True))
        values = yaml.safe_dump(staging.values | {"safeSecret": {}})
        base = self._folder / "base"
        base.mkdir()
        (base / "shop.yaml").write_text(staging.ci.must("helm template shop ./chart --no-hooks -f -", stdin=values))
        (base / "key.yaml").write_text(seal(staging, staging.first_key))
        (base / "kustomization.yaml").write_text("resources: [key.yaml, shop.yaml]")

    def _write_overlay(self, release: Release, key: str) -> None:
        sealed = yaml.safe_load(seal(release, key))["spec"]["sealed"]
        patch = yaml.safe_dump([{"op": "replace", "path": "/spec/sealed", "value": sealed}])
        kustomization = {
            "namespace": release.namespace,
            "resources": ["../base"],
            "patches": [{"target": {"kind": "SafeSecret"}, "patch": patch}],
        }
        overlay = self._folder / release.name
        overlay.mkdir(exist_ok=True)
        (overlay / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))

    def _assert_separate(self, production: Release) -> None:
        assert self._staging.keys_seen() == {self._staging.first_key}
        assert not self._staging.traffic.failures()
        # With a grant, staging's pods would have the value in a file, even if no process used it.
        assert production.store.ask("get", production.secret)["grants"] == [production.account]
