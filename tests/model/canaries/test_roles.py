"""What the put says about the held workload is what happens, whatever follows in the cluster."""

import itertools

import pytest

from raftsafe.client.rollouts import evidence
from raftsafe.node.store import commands

from .site import NAME, NEW, OTHER, App, Site

UNVERIFIED = "despite the hold"


def promise(app):
    return f"one new pod of {app.kind} {app.namespace}/{app.name} must pass verify"


def shop(replicas=2, **web):
    site = Site()
    apps = App(site, "shop/web", replicas, "key", **web), App(site, "shop/mailer", 2)
    site.settle()
    return site, *apps


def write(site, name=NAME, *, wrong, pause=False):
    if wrong:
        site.wrong.add(name)
    site.put(b"two", canary=True, pause=pause, name=name)
    return site.advice(name)


def finish(site):
    for _ in range(400):
        if site.is_on_trial(NAME) or site.is_on_trial(OTHER):
            site.step()
    return site.outcome


def had_value(app, name=NAME):
    return any(pod.started.get(name) == NEW for pod in app.created)


@pytest.mark.parametrize("wrong", [True, False])
@pytest.mark.parametrize("steps", [0, 2, 4])
@pytest.mark.parametrize("web", [{"replicas": 1}, {}, {"replicas": 4}, {"kind": "StatefulSet"}], ids=str)
def test_unreadiness_after_the_write_does_not_end_the_hold(web, steps, wrong):
    site, web, mailer = shop(**web)
    assert promise(web) in write(site, wrong=wrong)
    for _ in range(steps):
        site.step()
    for pod in web.ready:
        pod.sick_until = site.now + 60
    assert finish(site).startswith("undone: shop/web-" if wrong else "passed")
    assert had_value(mailer) != wrong


@pytest.mark.parametrize("change", [{"replicas": 0}, {"paused": True}], ids=str)
def test_a_workload_that_can_no_longer_hold_undoes_the_value_after_a_change_of_leader(change):
    site, web, mailer = shop()
    site.control_is_up = False
    write(site, wrong=True)
    site.run(9)
    web.spec |= change
    site.change_leader()
    site.control_is_up = True
    assert finish(site).startswith("undone: shop/web: this Deployment has not tried the version")
    assert not had_value(mailer)


@pytest.mark.parametrize("change", [{"replicas": 0}, {"paused": True}], ids=str)
@pytest.mark.parametrize("second", [0, 1, 2, 3])
def test_a_change_right_after_the_write_cannot_make_its_promise_false(change, second):
    site, web, mailer = shop()
    site.wrong.add(NAME)
    site.put(b"two", canary=True)
    seconds = itertools.count()

    def meanwhile():
        if next(seconds) == second:
            web.spec |= change
        web.reconcile()
        site.step()

    said = site.advice(NAME, meanwhile)
    web.spec |= change
    finish(site)
    is_firm = promise(web) in said and "has not begun" not in said
    assert is_firm != had_value(mailer)


def test_a_write_says_so_if_the_leader_has_not_chosen_the_held_pod_yet():
    site, _, _ = shop()
    assert "has not begun yet, and holds no pod if Deployment shop/web" in write(site, wrong=True)


def test_a_canary_says_why_its_held_pod_does_not_come():
    site, web, _ = shop()
    site.control_is_up = False
    write(site, wrong=False)
    site.run(9)
    web.spec["replicas"] = 0
    site.run(90)
    (waiting,) = site.drivers[site.leader].waiting(site.record)
    assert waiting.description.endswith("was scaled to zero or deleted")


def test_a_shared_pod_that_cannot_be_removed_does_not_blame_the_value():
    site, web, _ = shop()
    write(site, NAME, wrong=False)
    write(site, OTHER, wrong=True)
    site.until(lambda: had_value(web))
    site.control_is_up = False
    assert finish(site).endswith("this value may be right; put it again")


@pytest.mark.parametrize("check", ["key", "down"])
def test_a_write_warns_of_a_check_that_has_not_passed_yet(check):
    site = Site()
    web = App(site, "shop/web", 2, check)
    site.until(lambda: len(web.ready) == 2)
    assert ("can undo a right value" in write(site, wrong=False)) == (check == "down")


def test_a_workload_that_was_unhealthy_takes_part_again_once_it_has_recovered():
    site, web, _ = shop()
    for pod in web.pods:
        pod.sick_until = site.now + 40
    site.run(6)
    assert UNVERIFIED in write(site, wrong=True)
    assert finish(site).startswith("undone: shop/web-")


@pytest.mark.parametrize("replicas", [1, 2, 4])
def test_a_workload_that_is_down_and_alone_gets_the_value_at_once(replicas):
    site = Site()
    web = App(site, "shop/web", replicas, "key")
    site.settle()
    for pod in web.pods:
        pod.sick_until = site.now + 10_000
    site.run(6)
    write(site, wrong=False)
    site.run(75)
    assert len(web.ready) == replicas


def test_no_hold_is_promised_if_a_new_pod_could_not_start():
    site, web, _ = shop()
    web.missing = ("shop/legacy",)
    site.step()
    said = write(site, wrong=True)
    assert "must pass verify" not in said
    assert UNVERIFIED in said


def test_the_owners_hold_goes_before_another_teams():
    site, web, mailer = shop(4)
    guest = App(site, "guest/audit", 1, "ok")
    site.settle()
    assert promise(web) in write(site, wrong=True)
    assert finish(site).startswith("undone: shop/web-")
    assert not had_value(guest)
    assert not had_value(mailer)


@pytest.mark.parametrize("wrong", [True, False])
@pytest.mark.parametrize(
    ("name", "check"), [("shop/jobs", "refused"), ("guest/audit", "refused"), ("guest/audit", "down")]
)
def test_a_check_that_no_value_can_pass_goes_last_and_is_named(name, check, wrong):
    site, web, _ = shop()
    other = App(site, name, 1, check)
    site.settle()
    said = write(site, wrong=wrong)
    assert promise(web) in said
    assert f"Deployment {name} gets the value last" in said
    assert finish(site).startswith("undone: shop/web-" if wrong else "passed")
    assert not had_value(other)
    assert wrong or site.record.skipped == ((other.full_name, "check_fails"),)


@pytest.mark.parametrize(("name", "check"), [("shop/jobs", "refused"), ("guest/audit", "down")])
def test_a_useless_check_goes_last_although_the_better_one_has_just_lost_its_pod(name, check):
    site, web, _ = shop(1, kind="StatefulSet")
    App(site, name, 1, check)
    site.settle()
    assert f"Deployment {name} gets the value last" in write(site, wrong=False)
    web.remove(web.pods[0])
    web.reconcile()
    assert finish(site) == "passed"


def test_a_canary_that_waits_for_a_user_commits_nothing():
    site, web, _ = shop(3, kind="StatefulSet")
    site.add_budget(web, allowed=0)
    web.pods[0].sick_until = site.now + 10_000
    site.step(100)
    write(site, wrong=False)
    site.run(30)
    index = site.store.index
    for _ in range(120):
        site.step()
    assert site.store.index == index
    assert site.outcome == "running"


@pytest.mark.parametrize("may_evict", [True, False])
@pytest.mark.parametrize("steps_between", [0, 45])
@pytest.mark.parametrize("wrong", [NAME, OTHER])
@pytest.mark.parametrize("replicas", [1, 2, 4])
def test_a_right_value_is_not_lost_for_another_secrets_wrong_one(replicas, wrong, steps_between, may_evict):
    site, _, mailer = shop(replicas)
    site.evictions_allowed = may_evict
    write(site, NAME, wrong=wrong == NAME)
    for _ in range(steps_between):
        site.step()
    write(site, OTHER, wrong=wrong == OTHER)
    finish(site)
    assert not site.is_on_trial(NAME) and not site.is_on_trial(OTHER)
    assert [name for name in (NAME, OTHER) if site.is_undone(name)] == [wrong]
    assert not had_value(mailer, wrong)


def test_secrets_that_are_written_together_share_their_held_pod():
    site, web, _ = shop()
    write(site, NAME, wrong=False)
    write(site, OTHER, wrong=False)
    site.until(lambda: had_value(web))
    assert web.created[-1].started == {NAME: NEW, OTHER: NEW}


def test_a_pause_that_waits_for_another_names_its_secret():
    site, _, _ = shop(1)
    write(site, NAME, wrong=False, pause=True)
    site.run(60)
    write(site, OTHER, wrong=False, pause=True)
    site.run(30)
    (waiting,) = site.drivers[site.leader].waiting(site.store.get(OTHER))
    assert waiting.description.endswith(f"which must end first ({NAME})")
    site.do(commands.Undo, name=NAME)
    site.until(lambda: had_value(site.apps[0], OTHER))


@pytest.mark.parametrize("check", ["key", ""])
def test_a_worker_gets_no_warning_beside_a_web_server_that_holds(check):
    site = Site()
    App(site, "shop/web", 2, check)
    worker = App(site, "shop/mailer", 1)
    site.settle()
    worker.pods[0].object["spec"]["containers"][0]["readinessProbe"] = None
    assert ("Deployment shop/mailer may not notice" in write(site, wrong=False)) == (not check)


@pytest.mark.parametrize("check", ["key", ""])
def test_a_worker_without_a_probe_is_proved_by_the_held_pod(check):
    site = Site()
    App(site, "shop/web", 2, check)
    worker = App(site, "shop/mailer", 1)
    site.settle()
    write(site, wrong=False)
    assert finish(site) == "passed"
    worker.pods[0].object["spec"]["containers"][0]["readinessProbe"] = None
    unproved = evidence.describe_unproved(site.rollout(NAME), site.consumers(NAME))
    assert any("Deployment shop/mailer" in line for line in unproved) == (not check)


def test_a_first_pod_whose_sidecar_restarts_while_the_last_old_pod_terminates_still_passes():
    site, web, _ = shop(1)
    write(site, wrong=False)
    site.until(lambda: any(pod.verified for pod in web.created))
    first = next(pod for pod in web.created if pod.verified)
    site.now += 2
    leaving = web.created[0]
    site.listed.append(leaving)
    leaving.terminate()
    first.sidecar_down_until = site.now + 12
    web.run_pods()
    site.change_leader()
    site.run(5)
    site.listed.remove(leaving)
    assert finish(site) == "passed"


@pytest.mark.parametrize("check", ["key", ""])
def test_a_forgotten_port_is_named_unless_another_workload_holds(check):
    site = Site()
    App(site, "shop/web", 2, check)
    other = App(site, "shop/api", 2)
    other.spec["template"]["metadata"]["annotations"]["raftsafe.io/verify"] = ":8080/checkout"
    site.settle()
    assert ("Deployment shop/api is neither checked nor held" in write(site, wrong=True)) == (not check)


def test_a_budget_that_forbids_an_ordered_eviction_leads_to_a_restart():
    site, web, _ = shop(4)
    site.control_is_up = False
    write(site, wrong=False)
    site.until(lambda: any(first.evict_uid for first in site.record.trying.first_pods))
    site.add_budget(web, allowed=0)
    site.control_is_up = True
    assert finish(site) == "passed"
