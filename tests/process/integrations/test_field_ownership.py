"""Helm, server-side apply and safe-control share objects without conflicts or drift, on a real API server.

There is no kubelet, so the tests call safe-control's webhook keeper themselves.
"""

import shutil

import pytest

from raftsafe.cli.doctor import applied
from raftsafe.control.controller.webhook import API_GROUP, Webhooks
from raftsafe.install import manifests
from raftsafe.install.chart.write import write
from raftsafe.version import VERSION

from ...lab import host, images
from ..upgrade import builds
from .control_plane import control_plane
from .helm_cluster import ARGO, CA, HELM_VERSIONS, HOOKS, Cluster, injection_timeout
from .programs import need

VALIDATING_HOOKS = f"{API_GROUP}/validatingwebhookconfigurations/raftsafe"


TIMEOUT = injection_timeout(manifests.webhook("raftsafe"))
LATER_TIMEOUT, EDITED_TIMEOUT = TIMEOUT + 1, TIMEOUT + 2


@pytest.fixture
def cluster(tmp_path):
    need(*map(str, host.HELM.values()))
    with control_plane(tmp_path) as plane:
        plane.create("/api/v1/namespaces", metadata={"name": "raftsafe"})
        yield Cluster(plane.kubeconfig)


@pytest.fixture(scope="module")
def charts(tmp_path_factory):
    """A folder with today's chart, and a later one that changes the webhook's timeout."""
    folder = tmp_path_factory.mktemp("charts")
    write(folder / "new", manifests.Options())
    template = shutil.copytree(folder / "new", folder / "later") / "templates" / "raftsafe.yaml"
    template.write_text(template.read_text().replace(f"timeoutSeconds: {TIMEOUT}", f"timeoutSeconds: {LATER_TIMEOUT}"))
    return folder


@pytest.fixture(scope="module")
def old_chart(charts):
    """The chart of the last release, whose images have another tag than ours."""
    try:
        source = builds.unpacked(builds.LAST_RELEASE, charts / "source")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    options = ("--chart", charts / "old", "--backup", "@daily", *images.install_options(images.OLD_TAG))
    host.run(*builds.command(source, "safe"), "install", *options)
    return charts / "old"


@pytest.mark.parametrize("major", HELM_VERSIONS)
def test_helm_upgrades_from_the_last_release_and_rolls_back(cluster, charts, old_chart, major):
    cluster.helm(major, "install", "safe", old_chart, "--set", "replicas=5")
    cluster.keep()
    # Helm does not remember the backups, which are an option of the old chart. It does remember their flag.
    for chart, seconds, *flags in (("new", TIMEOUT, "--set=backup.schedule=@daily"), ("later", LATER_TIMEOUT)):
        assert "5 nodes" in cluster.helm(major, "upgrade", "safe", charts / chart, "--reset-then-reuse-values", *flags)
        assert (cluster.images(), cluster.timeout(), len(cluster.keep()["webhooks"])) == ({VERSION}, seconds, 5)
        assert cluster.api.get(VALIDATING_HOOKS)["webhooks"][0]["clientConfig"]["caBundle"]
    pinned = ("--reset-then-reuse-values", "--set", "images.node=r.example/node:fix", "--dry-run=server")
    assert "WARNING: images.node pins" in cluster.helm(major, "upgrade", "safe", charts / "new", *pinned)
    cluster.helm(major, "rollback", "safe", "1")
    assert (cluster.images(), cluster.timeout(), len(cluster.keep()["webhooks"])) == ({images.OLD_TAG}, TIMEOUT, 4)


@pytest.mark.parametrize("tool", [*HELM_VERSIONS, "server-side apply"])
def test_edits_by_hand_are_undone_until_another_tool_takes_over(cluster, charts, tool):
    cluster.kubectl("apply", "-f", "-", stdin=manifests.render(manifests.load()))
    cluster.edit("kubectl-edit", EDITED_TIMEOUT)
    assert applied.changed_objects({"hooks": cluster.api.get(HOOKS)}) and cluster.timeout() == TIMEOUT
    if tool in host.HELM:
        flags = ["--take-ownership", *(["--force-conflicts"] if tool > 3 else [])]
        for chart in ("new", "later"):
            cluster.helm(tool, "upgrade", "--install", "safe", charts / chart, *flags)
    else:
        later = cluster.helm(4, "template", charts / "later")
        cluster.kubectl("apply", *ARGO, "--force-conflicts", "-f", "-", stdin=later)
    assert cluster.timeout() == LATER_TIMEOUT and not applied.changed_objects({"hooks": cluster.keep()})


def test_the_edit_of_another_controller_is_not_fought(cluster):
    cluster.kubectl("apply", "-f", "-", stdin=manifests.render(manifests.load()))
    cluster.edit("admissionsenforcer", EDITED_TIMEOUT)
    assert cluster.timeout() == EDITED_TIMEOUT


def test_a_store_in_another_namespace_upgrades_the_default_that_0_2_0_created(cluster):
    documents = manifests.install(manifests.load(), manifests.Options(namespace="other"))
    cluster.kubectl("apply", "-f", "-", stdin=manifests.render(documents))
    old = manifests.webhook("raftsafe")
    old["metadata"]["annotations"], old["webhooks"] = {"raftsafe.io/store": "other"}, old["webhooks"][1:2]
    cluster.api.patch(HOOKS, old, "apply", fieldManager="safe-control")
    cluster.webhooks = Webhooks(cluster.api, "other")
    upgraded = cluster.keep()
    assert [each["clientConfig"]["service"]["namespace"] for each in upgraded["webhooks"]] == ["other"] * 5
    cluster.webhooks = Webhooks(cluster.api, "other")
    assert cluster.keep() == upgraded, "a restart changes nothing"
    cluster.edit("kubectl-edit", EDITED_TIMEOUT)
    assert cluster.timeout() == TIMEOUT


def test_server_side_apply_shows_no_drift_and_meets_no_conflict(cluster, charts):
    def apply(chart):
        """After a check by safe-control, applying it again must change nothing."""
        text = cluster.helm(4, "template", charts / chart, "--set", "backup.schedule=@daily")
        for _ in range(2):  # the API server rewrites a new PVC once, without a change
            cluster.kubectl("apply", *ARGO, "-f", "-", stdin=text)
        cluster.keep()
        before = cluster.kubectl("get", "-f", "-", "-o", "yaml", stdin=text)
        cluster.kubectl("diff", *ARGO, "-f", "-", stdin=text)
        cluster.kubectl("apply", *ARGO, "-f", "-", stdin=text)
        cluster.keep()
        assert cluster.kubectl("get", "-f", "-", "-o", "yaml", stdin=text) == before

    apply("new")
    cluster.api.patch(HOOKS, {"metadata": {"finalizers": ["example.com/other"]}})
    cluster.webhooks.refresh(CA * 2)
    assert cluster.keep()["metadata"]["finalizers"] == ["example.com/other"]
    cluster.api.patch(HOOKS, {"metadata": {"finalizers": None}})

    cluster.api.delete(HOOKS)
    cluster.keep()
    apply("later")
    assert cluster.timeout() == LATER_TIMEOUT

    # 0.2.0 owned every field of a configuration that it had recreated.
    cluster.api.delete(HOOKS)
    cluster.api.patch(HOOKS, manifests.webhook("raftsafe"), "apply", fieldManager="safe-control")
    cluster.keep()
    apply("later")
    assert cluster.timeout() == LATER_TIMEOUT
