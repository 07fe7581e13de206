"""The commands of backup tools get the prefix of their container's probes."""

import json
import shlex

import pytest

from ....e2e.charts.manifests import from_key, replacing
from .launcher import web
from .webhook import ask, container, injected, pod

VELERO = [f"{hook}.velero.io/" for hook in ("hook.backup", "pre.hook.backup", "post.hook.backup", "post.hook.restore")]
BY_HAND = ["/.raftsafe/variables/..safe-env", "--exec", "/.raftsafe"]
"""The prefix that the manual has users write."""
DB = web("db", env=[from_key("PGPASSWORD", "db", "password")], readinessProbe={"exec": {"command": ["ready"]}})
ENV = {"raftsafe.io/env": "db=app:*"}


def hook(key, annotations):
    """Return the admitted annotation, and the prefix of the probe in the container db."""
    asked = pod(annotations, containers=[DB, web("files")])
    done = injected(asked)
    assert "warnings" not in ask(asked) and injected(done) == done, "a restored pod stays as it is"
    return done["metadata"]["annotations"][key], container(done, "db")["readinessProbe"]["exec"]["command"][:-1]


@pytest.mark.parametrize("source", [replacing("db"), ENV, replacing("db") | ENV])
@pytest.mark.parametrize("tool", VELERO)
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('["sh", "-c", "dump $PGPASSWORD"]', ["sh", "-c", "dump $PGPASSWORD"]),
        ("/my scripts/dump", ["/my scripts/dump"]),
        ("[dump", ["[dump"]),
        (json.dumps([*BY_HAND, "dump"]), ["dump"]),
    ],
)
def test_a_velero_hook_gets_the_variables(source, tool, text, words):
    admitted, prefix = hook(f"{tool}command", {**source, f"{tool}command": text})
    assert prefix and json.loads(admitted) == [*prefix, *words]


@pytest.mark.parametrize("source", [replacing("db"), ENV, replacing("db") | ENV])
@pytest.mark.parametrize("key", ["k8up.io/backupcommand", "k8up.syn.tools/backupcommand"])
@pytest.mark.parametrize("before", ["", f"{shlex.join(BY_HAND)} "])
def test_a_k8up_command_gets_the_variables_and_keeps_its_quotes(source, key, before):
    text = """sh -c 'dump  "$PGPASSWORD"'"""
    admitted, prefix = hook(key, {**source, key: before + text})
    assert prefix and admitted == f"{shlex.join(prefix)} {text}"


@pytest.mark.parametrize("name", ["files", "absent"])
def test_a_hook_in_a_container_without_variables_has_no_prefix(name):
    key, others = f"{VELERO[1]}command", {**replacing("db"), f"{VELERO[1]}container": name}
    assert hook(key, {**others, key: "/dump"})[0] == "/dump"
    assert hook(key, {**others, key: json.dumps([*BY_HAND, "/dump"])})[0] == '["/dump"]'


def test_a_container_with_only_a_backup_hook_saves_its_variables_for_it():
    done = injected(pod({"raftsafe.io/env": "app:*", f"{VELERO[1]}command": "/dump"}, containers=[web(), web("other")]))
    paths = ([each["mountPath"] for each in container(done, name)["volumeMounts"]] for name in ("web", "other"))
    assert ["/.raftsafe/env" in each for each in paths] == [True, False]
