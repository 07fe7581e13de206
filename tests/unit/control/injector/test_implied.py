"""The restart and the hold that `verify` implies, as the sidecar, the store and safe-control see them."""

import pytest

from raftsafe.control.injector.admission import review_workload
from raftsafe.control.injector.restart import wants_restart
from raftsafe.model.kube import pods as specs

from .webhook import INJECTOR, ask, container, env, injected, pod, review_of

FORMS = [":8080/pay", "http GET http://127.0.0.1:8080/pay"]
MOUNT = {"name": "db", "mountPath": "/etc/db"}
REPLACED = {"replace-secrets": "shop/db"}
FROM_DB = {"envFrom": [{"secretRef": {"name": "db"}}]}
AT_STARTUP = {
    "env": ({"env": "db:*"}, {}),
    "envFrom": (REPLACED, FROM_DB),
    "secretKeyRef": (REPLACED, {"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}}]}),
    "subPath": (REPLACED, {"volumeMounts": [MOUNT | {"subPath": "a"}]}),
    "subPathExpr": (REPLACED, {"volumeMounts": [MOUNT | {"subPathExpr": "$(A)"}]}),
}
REREADING = {
    "files": ({"secrets": "db"}, {}),
    "volume": (REPLACED, {"volumeMounts": [MOUNT]}),
    "variables of a Secret that stays": ({"replace-secrets": "tls", "secrets": "api"}, FROM_DB),
}


def made(annotations, fields=(), kind="ReplicaSet"):
    web = {"name": "web", "image": "web:1", "command": ["serve"], "ports": [{"containerPort": 8080}], **dict(fields)}
    given = {f"raftsafe.io/{name}": text for name, text in annotations.items()}
    result = pod(given, containers=[web], volumes=[{"name": "db", "secret": {"secretName": "db"}}])
    result["metadata"] |= {"namespace": "shop", "ownerReferences": [{"kind": kind, "name": "web", "controller": True}]}
    return result


def restarts_and_holds(asked):
    done = injected(asked)
    assert wants_restart(done["metadata"]["annotations"]) == specs.restarts(done, "")
    assert injected(done) == done
    return specs.restarts(done, ""), specs.holds(done, "")


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("way", AT_STARTUP)
def test_pod_that_reads_at_startup_is_restarted_and_held(form, way):
    annotations, fields = AT_STARTUP[way]
    assert "shop/db" in specs.variables(injected(made(annotations, fields)), "")
    assert restarts_and_holds(made(annotations, fields)) == (False, False)
    asked = made(annotations | {"verify": form}, fields)
    assert restarts_and_holds(asked) == (True, True)
    assert not [each for each in ask(injected(asked)).get("warnings", ()) if "not applied" in each]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("way", REREADING)
def test_pod_that_rereads_is_neither_restarted_nor_held(form, way):
    annotations, fields = REREADING[way]
    asked = made(annotations | {"verify": form}, fields)
    assert not specs.variables(injected(asked), "")
    assert restarts_and_holds(asked) == (False, False)
    assert "warnings" not in ask(asked)
    assert restarts_and_holds(made(annotations | {"verify": form, "notify": "restart"}, fields)) == (True, True)


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        ({"notify": "none"}, (False, False)),
        ({"notify": "http POST http://127.0.0.1:8080/reload"}, (False, False)),
        ({"notify": " "}, (True, True)),
        ({"verify": ":8080/pay hold=no"}, (True, False)),
        ({"verify": "none"}, (False, False)),
        ({"mode": "classic"}, (True, True)),
    ],
)
def test_pod_may_say_otherwise(annotations, expected):
    assert restarts_and_holds(made({"env": "db:*", "verify": ":8080/pay"} | annotations)) == expected


def test_options_of_a_given_restart_stay():
    done = injected(made({"env": "db:*", "verify": ":8080/pay", "notify": "restart debounce=9"}))
    assert env(container(done, "raftsafe-sidecar"))["SAFE_NOTIFY"] == "restart debounce=9"


@pytest.mark.parametrize("form", [":8080/pay", ":http/pay"])
def test_worker_that_shares_the_annotations_is_restarted(form):
    assert restarts_and_holds(made(REPLACED | {"verify": form}, FROM_DB | {"ports": []})) == (True, False)


@pytest.mark.parametrize("form", [*FORMS, "container check"])
def test_job_is_neither_restarted_nor_held(form):
    asked = made({"env": "db:*", "verify": form}, kind="Job")
    assert restarts_and_holds(asked) == (False, False)
    assert "warnings" not in ask(asked)


@pytest.mark.parametrize("form", [":8080/pay", "container check"])
def test_pod_that_gets_no_sidecar_is_left_alone(form):
    done = injected(made({"replace-secrets": "tls", "secrets": "(referenced)", "verify": form}))
    assert not wants_restart(done["metadata"]["annotations"])


def test_warnings_about_a_workload_know_of_the_restart():
    asked = made(REPLACED | {"verify": ":8080/pay"}, FROM_DB)
    review = review_of("StatefulSet", asked, replicas=1, updateStrategy={"type": "OnDelete"})
    review["request"]["object"]["metadata"]["annotations"] = {"reloader.stakater.com/auto": "true"}
    on_delete, only_replica = review_workload(review, INJECTOR, "raftsafe")["response"]["warnings"]
    assert "OnDelete" in on_delete and "only replica" in only_replica
