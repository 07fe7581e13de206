"""With the short form, a wrong key fails no request and no job, and a right key reaches every process.

Staging has one web server, and production three. Without a hold, the same runs must show the failed requests.
"""

import contextlib
import json
import shutil

import pytest

from ...checkout import ROOT
from ...lab.host import LabError
from ..applications.pods import is_ready
from . import sharing
from .environment import PASSED, UNDONE, Environment, until
from .outcomes import assert_all_have, assert_contained, assert_nothing_failed, assert_rolled_once
from .release import WEB_REPLICAS, Release, Source, verify
from .shop import Shop
from .traffic import PROVIDER_DOWN

UNDO_SECONDS = 90
"""The pod's start, 20 s of warm-up, and the default `within` of 30 s."""
PASS_SECONDS = 300
"""What Helm and Flux wait by default."""
LONG_WITHIN = "within=45"
"""Keeps a wrong key on trial for long enough that something else can happen meanwhile."""

each_environment = pytest.mark.parametrize("name", WEB_REPLICAS)
each_source = pytest.mark.parametrize("source", [Source.PUT, Source.SAFESECRET])


@each_environment
@each_source
def test_wrong_key(shop: Shop, source: Source, name: str, hold: bool):
    release = shop.install(name, source, verify(hold=hold))
    key = release.wrong_key()
    assert release.traffic.request(release.address(), "/checkout", {"X-Forwarded-Proto": "https"}) == "HTTP 400"
    assert release.traffic.request(release.address(), "/checkout", {"Host": "shop.example"}) == "HTTP 301"

    with sharing.calm_store(shop.lab), release.measured("a wrong key, until its undo") as run:
        if source == Source.PUT:
            release.put(key)
            pipeline = shop.ci.start(f"safe rollout status {release.secret} --wait")
        else:
            release.seal(key)
            pipeline = shop.ci.start(release.upgrade())
        release.wait_until_tried(key)
        release.run_report()
        assert pipeline.result().code == 1
        release.wait_until_all_have(release.first_key)
        run.seconds = release.seconds_until_undo(version=2)
        run.remark = f"it reached {dict(release.reach(key))}; the pipeline took {pipeline.result().seconds:.0f} s"

    assert_contained(release, key, run, hold)
    if hold:
        assert release.reach(key)["web"] == 1
        assert run.seconds <= UNDO_SECONDS


@each_environment
@each_source
def test_right_key(shop: Shop, source: Source, name: str, hold: bool):
    release = shop.install(name, source, verify(hold=hold))
    key = release.right_key()
    revisions = release.revisions()

    with sharing.calm_store(shop.lab), release.measured("a right key"):
        if source == Source.PUT:
            release.put(key)
        else:
            release.seal(key)
            shop.ci.must(release.upgrade())
        status = release.follow()

    assert status.code == PASSED
    assert status.stdout.splitlines()[-1].startswith("passed")
    assert_all_have(release, key)
    assert_nothing_failed(release)
    assert_rolled_once(release, revisions)


@pytest.mark.usefixtures("only_with_hold")
def test_a_key_passes_within_helms_default_timeout(shop: Shop):
    release = shop.install("production", Source.SAFESECRET, verify(hold=True))
    key = release.right_key()
    release.seal(key)

    with sharing.calm_store(shop.lab), release.measured("a right key") as run:
        shop.ci.must(release.upgrade("--wait --rollback-on-failure"))

    assert release.ci.run(f"safe rollout status {release.secret}").code == PASSED
    assert_all_have(release, key)
    assert_nothing_failed(release)
    assert run.seconds <= PASS_SECONDS


def ready_web_servers(release: Release) -> set[str]:
    pods = [pod for pod in release.pods.existing if pod["metadata"]["labels"]["app"] == "web"]
    return {pod["metadata"]["name"] for pod in pods if is_ready(pod)}


@pytest.mark.usefixtures("only_with_hold")
def test_a_hold_costs_no_serving_pod(shop: Shop):
    """Two replicas then survive the loss of one during the hold, although its replacement must warm up."""
    web = {"replicas": 2, "strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}
    release = shop.install("production", verify=verify(hold=True), web=web)
    serving: list[int] = []
    release.pods.on_change = lambda: serving.append(len(ready_web_servers(release)))

    wrong = release.wrong_key()
    with release.measured("a wrong key") as run:
        release.put(wrong)
        assert release.follow().code == UNDONE
        release.wait_until_all_have(release.first_key)
        run.remark = f"at least {min(serving)} of 2 web servers were Ready"
    assert min(serving) == 2
    assert_contained(release, wrong, run, hold=True)

    wrong = release.wrong_key()
    with release.measured("a wrong key, and a lost pod") as run:
        release.put(wrong)
        release.wait_until_tried(wrong)
        release.kubectl("delete", "pod", min(ready_web_servers(release)), "--wait=false")
        assert release.is_rolling_out(), "the pod was lost only after the hold"
        assert release.follow().code == UNDONE
        release.wait_until_all_have(release.first_key)
    assert_contained(release, wrong, run, hold=True)


def deploy_during_trial(release: Release, key: str, build: str) -> None:
    release.put(key)
    release.wait_until_tried(key)
    release.values["build"] = build
    helm = release.ci.start(release.upgrade())
    until(lambda: any(pod["metadata"]["labels"]["build"] == build for pod in release.pods.existing), "a new pod exists")
    assert release.is_rolling_out(), "the canary ended before the deployment began"
    assert helm.result().code == 0


def test_deployment_in_the_middle(shop: Shop, hold: bool):
    production = shop.install("production", verify=verify(hold=hold, options=LONG_WITHIN))
    staging = shop.install("staging", verify=verify(hold=hold))
    wrong = production.wrong_key()
    right = production.right_key()

    with production.measured("a wrong key") as run:
        deploy_during_trial(production, wrong, build="2")
        assert production.follow().code == UNDONE
        production.wait_until_all_have(production.first_key)
    assert_contained(production, wrong, run, hold)

    with production.measured("a right key") as run:
        deploy_during_trial(production, right, build="3")
        assert production.follow().code == PASSED
        assert_all_have(production, right)
    assert not run.failures
    assert {pod["metadata"]["labels"]["build"] for pod in production.pods.existing} == {"3"}
    assert staging.keys_seen() == {staging.first_key}
    assert not staging.traffic.failures()


def kill_leader_during_trial(shop: Shop, release: Release, key: str) -> None:
    leader = shop.store.member("leader")
    release.put(key)
    release.wait_until_tried(key)
    shop.kill_store_node(leader)
    assert release.is_rolling_out(), "the canary did not outlast the leader"


def test_killed_leader(shop: Shop, hold: bool):
    with contextlib.ExitStack() as disturbing:
        disturbing.enter_context(sharing.disturbed_store(shop.lab))
        release = shop.install("production", verify=verify(hold=hold), at_once=True)
        wrong = release.wrong_key()
        right = release.right_key()

        with release.measured("a wrong key") as run:
            kill_leader_during_trial(shop, release, wrong)
            assert release.follow().code == UNDONE
            release.wait_until_all_have(release.first_key)
        assert_contained(release, wrong, run, hold)

        with release.measured("a right key") as run:
            kill_leader_during_trial(shop, release, right)
            shop.store.member("leader")  # waits for three healthy nodes
            disturbing.close()
            assert release.follow().code == PASSED
            assert_all_have(release, right)
        assert not run.failures


def add_web_server(release: Release) -> None:
    """Scale up, and wait until the new pod is Ready with the first key."""

    def serving() -> set[str]:
        return {pod["metadata"]["uid"] for pod in release.pods_with(release.first_key) if is_ready(pod)}

    before = serving()
    replicas = release.values["web"]["replicas"] + 1
    release.values["web"]["replicas"] = replicas
    release.ci.must(f"kubectl -n {release.namespace} scale deployment/web --replicas {replicas}")
    until(lambda: serving() - before, "the new web server is Ready", seconds=180)


def test_scale_up_while_the_provider_is_down(shop: Shop, hold: bool):
    release = shop.install("production", verify=verify(hold=hold, options=LONG_WITHIN))
    key = release.right_key()

    with shop.provider.down():
        with release.measured("a scale-up"):
            add_web_server(release)

        release.put(key)
        release.wait_until_tried(key)
        with release.measured("a scale-up beside a key on trial"):
            add_web_server(release)
        assert release.is_rolling_out(), "the new pod became Ready only after the canary"
        if hold:
            (first_pod,) = release.pods_with(key)
            assert not is_ready(first_pod)

        # Nothing has shown that the key is right.
        assert release.follow().code == UNDONE
        release.wait_until_all_have(release.first_key)

    # No checkout can succeed without the provider, but a web server has answered each.
    assert set(release.traffic.failures()) == {PROVIDER_DOWN}
    if hold:
        assert release.reach(key) == {"web": 1}


def put_signing_keys(django: Environment, key: str, previous: str, options: str = "--canary") -> None:
    fields = {"key": key, "key.previous": previous, "key.next": key}
    django.ci.must(f"safe put {django.secret} --from-json - {options}", stdin=json.dumps(fields))


def signing_keys(django: Environment) -> list[str]:
    """Return the key in the environment of each gunicorn, once only the example's two pods are left."""
    until(lambda: django.pods.are_ready(2), "two pods are Ready")
    keys = []
    for pod in django.pods.existing:
        variables = django.kubectl("exec", pod["metadata"]["name"], "-c", "web", "--", "cat", "/proc/1/environ")
        keys += [each.removeprefix("KEY=") for each in variables.split("\0") if each.startswith("KEY=")]
    return keys


def install_django(shop: Shop, hold: bool) -> Environment:
    """Install the example, and add only `verify`. That and the customers present a token that the first key signed."""
    django = shop.environment("django", "signing")
    shutil.copytree(ROOT / "docs/examples/django", shop.folder / "django")
    kubectl = f"kubectl -n {django.namespace}"
    put_signing_keys(django, "first", previous="first", options=f"--for {django.namespace}/web")
    shop.ci.must(f"{kubectl} create configmap web --from-file django/settings.py --from-file django/urls.py")
    shop.ci.must(f"{kubectl} apply -f django/web.yaml")
    until(lambda: django.pods.are_ready(2), "two pods are Ready")

    signed = django.kubectl("get", "--raw", f"/api/v1/namespaces/{django.namespace}/services/web:8080/proxy/sign")
    path = f"/check/{json.loads(signed)['token']}"
    # The example declares no port, so it needs the long form.
    check = f"http GET http://127.0.0.1:8080{path}"
    annotations = {"raftsafe.io/verify": f"{check} hold=yes" if hold else check}
    patch = {"spec": {"template": {"metadata": {"annotations": annotations}}}}
    shop.ci.must(f"{kubectl} patch deployment/web --patch-file /dev/stdin", stdin=json.dumps(patch))
    shop.ci.must(f"{kubectl} rollout status deployment/web")
    django.send_requests(path)
    return django


def test_django(shop: Shop, hold: bool):
    """The wrong value lacks the previous key. It passes the example's probe, and rejects every customer's token."""
    with sharing.turn_to_install(shop.lab):
        django = install_django(shop, hold)

    with django.measured("a wrong key, until its undo") as run:
        put_signing_keys(django, "second", previous="mistyped")
        assert django.follow().code == UNDONE
        # The pod with the wrong key may be deleted while it is asked.
        until(lambda: signing_keys(django) == ["first"] * 2, "both pods have the first key", pause=5, ignore=LabError)
        run.seconds = django.seconds_until_undo(version=2)
    if hold:
        assert not run.failures
    else:
        assert run.failures["HTTP 403"] > 0

    with django.measured("a right key") as run:
        put_signing_keys(django, "second", previous="first")
        assert django.follow().code == PASSED
        assert signing_keys(django) == ["second"] * 2
    assert not run.failures
