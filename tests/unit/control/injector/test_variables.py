"""The launcher is inserted before a container's command. test_variables_launcher.py runs it."""

import pytest

from .webhook import ask, container, denial, env, injected, pod

PROGRAM, FILE = "/run/secrets/raftsafe/..safe-env", "/run/secrets/raftsafe/.environ"


def app(name: str = "web", *command: str, **more):
    return {"name": name, "image": f"{name}:1", "command": list(command or ("app",)), **more}


def test_every_container_gets_variables_and_keeps_its_arguments():
    inits = [app("migrate", "migrate", "up")]
    done = injected(pod({"raftsafe.io/env": "db"}, containers=[app(args=["--fast"])], initContainers=inits))
    assert container(done, "web")["command"] == [PROGRAM, FILE, "app"] and container(done, "web")["args"] == ["--fast"]
    assert container(done, "migrate")["command"] == [PROGRAM, FILE, "migrate", "up"]
    assert env(container(done, "raftsafe-sidecar"))["SAFE_ENV"] == "db"
    assert injected(done) == done, "a second pass changes nothing"


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
def test_only_the_named_container_gets_variables(mode):
    given = {"raftsafe.io/env": "web=db,other/api", "raftsafe.io/mode": mode}
    done = injected(pod(given, containers=[app(), {"name": "proxy", "image": "proxy:1"}]))
    assert container(done, "web")["command"] == [PROGRAM, f"{FILE}-web", "app"]
    assert "command" not in container(done, "proxy")


def test_wrapped_command_uses_the_custom_mount_path():
    own = {"volumeMounts": [{"name": "raftsafe", "mountPath": "/mine/", "subPath": "files"}]}
    given = {"raftsafe.io/env": "db", "raftsafe.io/path": "/etc/app"}
    done = injected(pod(given, containers=[app(), app("other", **own)]))
    assert container(done, "web")["command"][:2] == ["/etc/app/..safe-env", "/etc/app/.environ"]
    assert container(done, "other")["command"][:2] == ["/mine/..safe-env", "/mine/.environ"]


def test_env_secrets_are_added_to_the_requested_secrets():
    done = injected(pod({"raftsafe.io/env": "web=db", "raftsafe.io/secrets": "mail"}, containers=[app()]))
    assert env(container(done, "raftsafe-sidecar"))["SAFE_SECRETS"] == "shop/mail,shop/db"
    done = injected(pod({"raftsafe.io/env": "web=db"}, containers=[app()]))
    assert env(container(done, "raftsafe-sidecar"))["SAFE_SECRETS"] == "shop/db"


def test_container_without_a_command_is_denied():
    """Nobody but a registry knows it, so the pod is denied with the way to find it."""
    said = denial(pod({"raftsafe.io/env": "db"}, containers=[app(), {"name": "proxy", "image": "p:1", "args": ["-v"]}]))
    assert "container proxy has no `command`" in said and "docker inspect p:1" in said
    assert said.endswith("raftsafe.io/env: web=db")
    bare = {"name": "web", "image": "w:1"}
    assert denial(pod({"raftsafe.io/env": "db"}, containers=[bare])).endswith("raftsafe.io/env: NAME=db")
    said = denial(pod({"raftsafe.io/env": "web=db; worker=queue"}, containers=[bare, app("worker")]))
    assert "If it needs no variables" not in said, "it was named, so it needs them"


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
def test_a_container_that_is_added_later_needs_no_command(mode):
    """By the webhook of a mesh, after which ours is asked again, or by `kubectl debug --copy-to`."""
    done = injected(pod({"raftsafe.io/env": "db", "raftsafe.io/mode": mode}, containers=[app()]))
    done["spec"]["containers"].append({"name": "proxy", "image": "proxy:1", "args": ["sidecar"]})
    again = injected(done)
    assert "command" not in container(again, "proxy")
    assert container(again, "web")["command"] == [PROGRAM, FILE, "app"]


def test_env_requires_own_mounts_to_include_the_files_directory():
    """The variables are read where the whole folder is, and nowhere else."""
    part = {"name": "raftsafe", "mountPath": "/etc/mail", "subPath": "files/mail"}
    whole = {"name": "raftsafe", "mountPath": "/all", "subPath": "files/"}
    done = injected(pod({"raftsafe.io/env": "db"}, containers=[app(volumeMounts=[whole])]))
    assert container(done, "web")["command"][:2] == ["/all/..safe-env", "/all/.environ"]
    said = denial(pod({"raftsafe.io/env": "db"}, containers=[app(volumeMounts=[part])]))
    assert "container web mounts only part" in said and "subPath: files" in said


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"env": "wbe=db"}, "no container wbe"),
        ({"env": "web=db", "containers": "other"}, "no container web that receives the files"),
        ({"env": "web: db"}, "raftsafe.io/env"),
        ({"env": "web: db", "secrets": "db"}, "raftsafe.io/env"),
    ],
)
def test_invalid_env_annotation_is_denied_and_named(given, said):
    annotations = {f"raftsafe.io/{name}": text for name, text in given.items()}
    assert said in denial(pod(annotations, containers=[app(), app("other")]))


def test_dollars_in_the_mount_path_are_escaped():
    own = {"volumeMounts": [{"name": "raftsafe", "mountPath": "/a$$", "subPath": "files"}]}
    done = injected(pod({"raftsafe.io/env": "db"}, containers=[app("web", "app", "$$", **own)]))
    assert container(done, "web")["command"] == ["/a$$$$/..safe-env", "/a$$$$/.environ", "app", "$$"]
    assert injected(done) == done


@pytest.mark.parametrize(
    ("more", "is_denied"),
    [
        ({"env": [{"name": "DSN", "value": "db://$(USER)@db"}]}, True),
        ({"livenessProbe": {"exec": {"command": ["ping", "$(USER)"]}}}, True),
        ({"args": ["$(USER)"], "envFrom": [{"configMapRef": {"name": "settings"}}]}, False),
        ({"args": ["$(USER)"], "envFrom": [{"secretRef": {"name": "mail"}}]}, False),
        ({"args": ["$(USER)"], "env": [{"name": "USER", "value": "u"}]}, False),
        ({"args": ["$$(USER)", "$USER", "$(id -u)", "$(DB_SERVICE_HOST)"]}, False),
    ],
)
def test_a_reference_that_cannot_get_the_value_denies_the_pod(more, is_denied):
    asked = pod({"raftsafe.io/env": "db", "raftsafe.io/replace-secrets": "mail"}, containers=[app(**more)])
    assert "$(USER) in container web" in denial(asked) if is_denied else injected(injected(asked)) == injected(asked)
    assert ask(pod({"raftsafe.io/env": "db:url"}, containers=[app(**more)]))["allowed"], "it is not meant for db"


@pytest.mark.parametrize(
    ("text", "is_denied"),
    [
        *((text, True) for text in ("other/api:*", "other/api", "db:*, other/api", "web=db:url, other/api:*")),
        *((text, False) for text in ("shop/db:*", "shop/db", "other/api:key", "other/api as KEY", "db, other/api")),
    ],
)
def test_another_namespace_cannot_choose_the_names_of_variables(text, is_denied):
    asked = pod({"raftsafe.io/env": text}, containers=[app()])
    assert "`other/api:FIELD as NAME`" in denial(asked) if is_denied else ask(asked)["allowed"]


def test_a_container_that_cannot_read_its_variables_is_denied():
    given, web = {"raftsafe.io/env": "db", "raftsafe.io/file-mode": "0400"}, app(securityContext={"runAsUser": 7})
    assert "runs as user 7 and cannot read its variables" in denial(pod(given, containers=[web]))
    assert injected(pod({**given, "raftsafe.io/user": "7"}, containers=[web]))


def test_hints_use_the_chosen_names():
    assert "write SECRET:FIELD as NAME" in denial(pod({"raftsafe.io/env": "token=db:url"}, containers=[app()]))
    given = {"raftsafe.io/env": "db:url as url\nmail:*"}
    assert denial(pod(given, containers=[app(), {"name": "log"}])).endswith("env: web=db:url as url,mail:*")
    assert "$(url) in container web" in denial(pod(given, containers=[app(args=["$(url)"])]))
