"""Another webhook's changes have the same effect as on a pod with Secrets, in any order of the calls."""

import random

import pytest

from raftsafe.sidecar.files.mirror import unpack
from raftsafe.sidecar.render import replaced
from raftsafe.sidecar.settings import render_rules, replacement

from ....e2e.charts import mutations
from ....e2e.charts.manifests import from_key, mount, replacing
from ....fakes.programs import build, variables
from .launcher import as_text, expand, kubelet, launch, secret_references, write_values
from .webhook import ask, container, env, injected, pod

CONFIG_MAPS = {"defaults": mutations.DEFAULTS, "raftsafe-ca": {"ca.crt": "certificate"}}
OBJECTS = CONFIG_MAPS | {name: as_text(fields) for name, fields in mutations.SECRETS.items()}
STORE = {f"shop/{name}": fields for name, fields in mutations.SECRETS.items()}


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    return build(tmp_path_factory.mktemp("launcher") / "built")


def admitted(document, before, after):
    for _ in range(2):
        for mutate in before:
            mutate(document["spec"])
        document = injected(document)
        for mutate in after:
            mutate(document["spec"])
    return document


def moved():
    return pod(replacing(*mutations.SECRETS), **mutations.spec())


def mount_paths(of):
    return sorted(each["mountPath"] for each in of["volumeMounts"] if each["mountPath"].startswith("/mnt"))


def compare(programs, directory, document, before, after):
    created = admitted(document, before, after)
    twin = admitted({"metadata": {}, "spec": mutations.spec()}, before, after)
    assert not secret_references(created)
    plan = replacement.parse(expand(env(container(created, "raftsafe-sidecar"))["SAFE_REPLACE"], {}))
    rules = {rule.path: rule for rule in render_rules.replacement_rules(plan)}
    for expected, found in zip(twin["spec"]["containers"], created["spec"]["containers"], strict=True):
        bundle = replaced.render(rules[render_rules.variables_path(found["name"])], STORE)
        write_values(directory, unpack(bundle)[replacement.VALUES_FILE].data)
        shown = variables(launch(programs, directory, "--start", [programs[1]], kubelet(found, CONFIG_MAPS)[0]))
        assert {name.decode(): value.decode() for name, value in shown.items()} == kubelet(expected, OBJECTS)[0]
        assert mount_paths(found) == mount_paths(expected)


@pytest.mark.parametrize("mutation", mutations.MUTATIONS)
def test_one_webhook_before_or_after(programs, tmp_path, mutation):
    compare(programs, tmp_path, moved(), [mutation], [])
    compare(programs, tmp_path, moved(), [], [mutation])


@pytest.mark.parametrize("seed", range(12))
def test_several_webhooks_in_any_order(programs, tmp_path, seed):
    chance = random.Random(seed)
    order, position = chance.sample(mutations.MUTATIONS, 6), chance.randint(0, 6)
    compare(programs, tmp_path, moved(), order[:position], order[position:])


def test_a_source_or_mount_that_is_added_again_counts_once(programs, tmp_path):
    def add_missing(spec):
        whole = spec["containers"][1]
        for source in ({"secretRef": {"name": "db"}}, {"configMapRef": {"name": "defaults"}}):
            whole["envFrom"] += [source] * (source not in whole["envFrom"])
        if all(each["name"] != "db" for each in whole["volumeMounts"]):
            whole["volumeMounts"].append(mount("db", "/mnt/again"))

    compare(programs, tmp_path, moved(), [add_missing], [])


@pytest.mark.parametrize(("kind", "fields"), [("containers", {}), ("initContainers", {"command": ["/agent"]})])
def test_a_copied_reference_that_no_launcher_can_serve_gets_a_warning(kind, fields):
    web = {"name": "web", "image": "web:1", "command": ["/web"], "env": [from_key("A", "db", "a")]}
    created = injected(pod(replacing("db"), containers=[web]))
    agent = {"name": "agent", "image": "agent:1", "env": container(created, "web").get("env", []), **fields}
    created["spec"][kind].insert(0, agent)
    (warning,) = ask(created)["warnings"]
    assert "container agent" in warning and "unset" in warning


def merge_policy(spec, **mount_fields):
    """Do what a strategic merge does: find the volume by its name and the mount by its path, and set their fields."""
    for entries, key, patch in (
        (spec["volumes"], "name", {"name": "tls", "secret": {"secretName": "db"}}),
        (spec["containers"][0]["volumeMounts"], "mountPath", mount("tls", "/tls", **mount_fields)),
    ):
        if found := [entry for entry in entries if entry[key] == patch[key]]:
            found[0] |= {"secret": found[0].get("secret", {}) | patch["secret"]} if "secret" in patch else patch
        else:
            entries.append(patch)


@pytest.mark.parametrize("own", [None, {}, {"subPath": "key"}])
@pytest.mark.parametrize("merged", [{}, {"subPath": "key"}, {"subPath": "volumes/tls/key"}])
def test_a_policy_that_merges_its_volume_again_changes_nothing(own, merged):
    web = {"name": "web", "image": "web:1", "volumeMounts": [] if own is None else [mount("tls", "/tls", **own)]}
    declared = {"secretName": "db", "defaultMode": 0o400, "optional": False, "items": [{"key": "a", "path": "key"}]}
    document = pod(
        replacing("db"), containers=[web], volumes=[] if own is None else [{"name": "tls", "secret": declared}]
    )
    merge_policy(document["spec"], **merged)
    first, second = injected(document), injected(document)
    merge_policy(second["spec"], **merged)
    assert injected(second) == first


def test_another_volumes_sub_path_is_kept_although_it_looks_like_ours():
    data = mount("data", "/data", subPath="volumes/tls")
    web = {"name": "web", "image": "web:1", "volumeMounts": [data]}
    document = pod(replacing("db"), containers=[web], volumes=[{"name": "data", "emptyDir": {}}])
    merge_policy(document["spec"])
    assert data in container(injected(injected(document)), "web")["volumeMounts"]
