"""A pipeline adds a field with a canary, and deploys the release that reads it. The oracle is that of Helm's --wait."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.store import commands as c

from .cluster import Pod
from .shop import Shop, Workload
from .world import NAME, open_value

pytestmark = pytest.mark.slow

HELM_SECONDS = 300


class Release(Workload):
    """Its pods read the field KEY and, after `deploy`, also EXTRA. Without that, they wait in an init container."""

    def add_pod(self) -> Pod:
        pod, is_new = super().add_pod(), "revision" in self.spec["template"]
        text = "{{ secret('db', 'KEY') }}" + ("{{ secret('db', 'EXTRA') }}" if is_new else "")
        rules = json.dumps([{"path": "app.conf", "format": "template", "template": text}])
        pod.object["spec"]["initContainers"][0]["env"].append({"name": "SAFE_RENDER", "value": rules})
        pod.object["metadata"]["labels"]["pod-template-hash"] = template_hash = "new" if is_new else "5d8f"
        if self.kind == "Deployment":
            pod.object["metadata"]["ownerReferences"][0]["name"] = f"{self.name}-{template_hash}"
        pod.reads_extra = is_new
        return pod

    def restart(self) -> None:
        before = self.spec["template"]
        super().restart()
        self.spec["template"] = before | self.spec["template"]

    def _run(self, pod: Pod, age: float) -> None:
        if pod.sidecar is None or pod.reads_extra:
            super()._run(pod, age)
        if pod.reads_extra and pod.versions == [1] and not pod.report:
            pod.report = {"render": "db has no field EXTRA", "unwell": "db has no field EXTRA"}
            pod.container["state"] = {"waiting": {}}
            pod.set_ready(False)

    @property
    def is_released(self) -> bool:
        return len(self.pods) == len(self.ready) == self.spec["replicas"] and all(pod.reads_extra for pod in self.pods)


class Pipeline(Shop):
    def __init__(self) -> None:
        super().__init__()
        plaintext: Any = SimpleNamespace(open_value=open_value)
        for driver in self.drivers.values():
            driver._checker = TrialChecker(plaintext)

    def put(self, value: bytes, canary: bool = False, pause: bool = False) -> None:
        fields = {"EXTRA": "new", "KEY": "old"} if canary else {"KEY": "old"}
        sealed, sizes = json.dumps(fields).encode(), tuple((field, 3) for field in fields)
        self.do(
            c.Put,
            name=NAME,
            grants=self.grants,
            canary=canary,
            pause=pause,
            fields=sizes,
            generation=1,
            write_id=sealed,
            sealed=sealed,
        )

    def _control(self, canary: Any) -> None:
        """Like safe-control, delete the pods that wait for the field once their replacements get it."""
        for workload in self.all if canary.restarting else ():
            for pod in [pod for pod in workload.pods if pod.report]:
                workload.remove(pod)
        super()._control(canary)


def deployed(seconds_after_write: int, *, with_other: bool = False, **spec: Any) -> tuple[Pipeline, Release]:
    shop = Pipeline()
    if with_other:  # it goes first, and never reads the field
        Release(shop, "api", 2)
    web = Release(shop, "web", **spec)
    if seconds_after_write < 0:
        web.deploy()
        shop.run(-seconds_after_write // 3)
    shop.begin()
    if seconds_after_write >= 0:
        shop.run(seconds_after_write // 3)
        web.deploy()
    return shop, web


CASES = [(0, {}), (30, {}), (-90, {}), (30, {"kind": "StatefulSet"}), (30, {"with_other": True})]


@pytest.mark.parametrize(("delay", "spec"), CASES, ids=str)
def test_release_completes_once_its_first_pod_has_passed(delay: int, spec: Any) -> None:
    shop, web = deployed(delay, **spec)
    began = shop.now
    while not web.is_released and shop.now < began + HELM_SECONDS:
        shop.step()
    assert 90 < shop.now - began < 180
    assert (shop.finish(), shop.record.skipped) == ("passed", ())


@pytest.mark.parametrize(("delay", "spec"), CASES, ids=str)
def test_wrong_field_reaches_one_pod_that_reads_it(delay: int, spec: Any) -> None:
    shop, web = deployed(delay, **spec)
    web.fails_after = 60
    assert shop.finish().startswith("undone: shop/web-")
    assert len([pod for pod in web.with_value if pod.reads_extra]) == 1
