"""The admission of a pod with `verify: container NAME`."""

import pytest

from raftsafe.control.injector.admission import review_workload

from .webhook import INJECTOR, ask, container, denial, env, injected, pod, review_of

FILES = {"name": "raftsafe", "mountPath": "/run/secrets/raftsafe", "subPath": "files", "readOnly": True}
FROM_DB = {"envFrom": [{"secretRef": {"name": "db"}}]}


def worker(annotations=(), check=(), application=()):
    given = {f"raftsafe.io/{name}": text for name, text in {"verify": "container check", **dict(annotations)}.items()}
    made = pod(
        given,
        initContainers=[{"name": "check", "image": "w:1", "command": ["check-key"], **dict(check)}],
        containers=[{"name": "worker", "image": "w:1", "command": ["work"], **dict(application)}],
        volumes=[{"name": "data", "emptyDir": {}}],
    )
    made["metadata"]["ownerReferences"] = [{"kind": "ReplicaSet", "name": "worker", "controller": True}]
    return made


@pytest.mark.parametrize(
    "asked",
    [
        worker(),
        worker({"env": "db:*"}),
        worker({"env": "worker=db:*; check=db:*", "containers": "worker, check"}),
        worker({"path": "/etc/keys"}),
        worker({"replace-secrets": "db", "secrets": "(referenced)"}, FROM_DB, FROM_DB),
        worker({"replace-secrets": "db", "secrets": "api"}, application=FROM_DB),
        worker(check={"volumeMounts": [FILES | {"mountPath": "/keys"}]}),
    ],
    ids=["files", "env", "named", "another path", "replaced", "a plain secret", "its own mount"],
)
def test_it_runs_after_the_files_are_there_and_sees_them(asked):
    done = injected(asked)
    assert [each["name"] for each in done["spec"]["initContainers"]] == ["raftsafe-sidecar", "raftsafe-init", "check"]
    assert container(done, "check")["volumeMounts"].count(FILES) == 1
    sidecar = container(done, "raftsafe-sidecar")
    assert (env(sidecar)["SAFE_VERIFY"], env(sidecar)["SAFE_NOTIFY"]) == ("container check", "restart")
    assert "readinessProbe" not in sidecar
    assert injected(done) == done
    assert "warnings" not in ask(asked)


@pytest.mark.parametrize("asked", [worker({"env": "db:*"}), worker({"replace-secrets": "db"}, FROM_DB, FROM_DB)])
def test_it_starts_with_the_same_launcher_as_the_application(asked):
    *launcher, program = container(injected(asked), "check")["command"]
    assert launcher and program == "check-key"
    assert container(injected(asked), "worker")["command"] == [*launcher, "work"]


@pytest.mark.parametrize(
    ("asked", "remedy"),
    [
        (worker({"verify": "container other"}), "`initContainers`"),
        (worker({"verify": "container worker"}), "`initContainers`"),
        (worker({"verify": "container raftsafe-init"}), "`initContainers`"),
        (worker({"verify": "container check hold=no"}), "watch="),
        (worker(check={"restartPolicy": "Always"}), "`restartPolicy`"),
        (worker({"mode": "init"}), "raftsafe.io/mode"),
        (worker({"mode": "classic"}), "raftsafe.io/mode"),
        (worker({"notify": "none"}), "raftsafe.io/notify"),
        (worker({"containers": "worker"}), "raftsafe.io/containers"),
        (worker({"env": "worker=db:*"}), "`check=...`"),
        (worker({"replace-secrets": "db", "secrets": "(referenced)"}, application=FROM_DB), "`envFrom`"),
        (worker({"path": "/run/secrets"}), "raftsafe.io/path"),
        (worker({"path": "/k"}, {"volumeMounts": [{"name": "data", "mountPath": FILES["mountPath"]}]}), ".trial"),
        (worker(check={"volumeMounts": [{"name": "raftsafe", "mountPath": FILES["mountPath"]}]}), "`subPath: files`"),
    ],
)
def test_container_that_would_not_test_the_value_is_denied(asked, remedy):
    message = denial(asked)
    assert "annotation raftsafe.io/verify: " in message and remedy in message
    workload = review_workload(review_of("Deployment", asked), INJECTOR, "raftsafe")["response"]
    assert workload["status"]["message"] == message


def test_container_that_another_webhook_moves_before_the_sidecar_is_denied():
    done = injected(worker())
    done["spec"]["initContainers"].insert(0, done["spec"]["initContainers"].pop())
    assert "starts before the secrets are in place" in denial(done)
