"""The webhook replaces every reference that the API server accepts, and names the fields that it cannot apply."""

import pytest
from hypothesis import example, given, settings

from raftsafe.sidecar.files.mirror import unpack
from raftsafe.sidecar.render import replaced
from raftsafe.sidecar.settings import render_rules, replacement

from ....e2e.charts.manifests import from_key, mount, replacing, secret_volume
from ....fakes import kube_names
from ....fakes.programs import build, variables
from .launcher import expand, kubelet, launch, web, write_values
from .webhook import ask, container, denial, env, injected, pod


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    return build(tmp_path_factory.mktemp("launcher") / "built")


def plan_of(created):
    return replacement.parse(expand(env(container(created, "raftsafe-sidecar"))["SAFE_REPLACE"], {}))


@settings(max_examples=40)
@given(kube_names.labels, kube_names.subdomains, kube_names.keys, kube_names.variables)
@example("web", "db", "key", "a$$b")
@example("web", "db", "key", "a$(b")
def test_any_names_give_the_kubelets_variables_and_files(programs, tmp_path_factory, label, secret, key, variable):
    original = web(
        label,
        envFrom=[{"prefix": variable, "secretRef": {"name": secret}}],
        env=[from_key(variable, secret, key), {"name": "COPY", "value": f"$({variable}) $({variable}{key})"}],
        volumeMounts=[mount(label, "/mnt", subPath=key)],
    )
    created = injected(pod(replacing(secret), containers=[original], volumes=[secret_volume(label, secret)]))
    assert injected(created) == created
    files, records = (
        unpack(replaced.render(rule, {f"shop/{secret}": {key: b"hidden"}}))
        for rule in render_rules.replacement_rules(plan_of(created))
    )
    assert files == {key: (b"hidden", 0o644)}
    write_values(directory := tmp_path_factory.mktemp("pod"), records[replacement.VALUES_FILE].data)
    shown = variables(launch(programs, directory, "--start", [programs[1]], kubelet(container(created, label), {})[0]))
    expected = kubelet(original, {secret: {key: "hidden"}})[0]
    assert {name.decode(): value.decode() for name, value in shown.items()} == expected


@pytest.mark.parametrize("outer", ["/etc/app", "etc/app", "//etc/app/"])
@pytest.mark.parametrize("inner", ["/etc/app/cache", "etc/app/cache", "//etc//app/cache"])
def test_a_mount_inside_a_replaced_volume_is_found_in_any_spelling(outer, inner):
    app = web(volumeMounts=[mount("db", outer), mount("cache", inner)])
    volumes = [secret_volume("db", "db"), {"name": "cache", "emptyDir": {}}]
    created = injected(pod(replacing("db"), containers=[app], volumes=volumes))
    assert plan_of(created).volumes["db"].mount_points == ("cache",)


def with_every_field(secret):
    items = [{"key": "a", "path": "a", "mode": 0o644}]
    projection = {"secret": {"name": secret, "optional": True, "items": [dict(*items)]}}
    volumes = [
        {"name": "plain", "secret": {"secretName": secret, "defaultMode": 0o644, "optional": False, "items": items}},
        {"name": "mixed", "projected": {"defaultMode": 0o644, "sources": [projection]}},
    ]
    app = web(
        env=[{"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": "a", "optional": True}}}],
        envFrom=[{"prefix": "B", "secretRef": {"name": secret, "optional": True}}],
        volumeMounts=[mount("plain", "/plain"), mount("mixed", "/mixed")],
    )
    return pod(replacing("db"), containers=[app], volumes=volumes)


@pytest.mark.parametrize(
    ("path", "subject"),
    [
        ("volumes 0", "new of the volume plain"),
        ("volumes 0 secret", "secret.new of the volume plain"),
        ("volumes 0 secret items 0", "secret.items.new of the volume plain"),
        ("volumes 1 projected", "projected.new of the volume mixed"),
        ("volumes 1 projected sources 0", "projected.sources.new of the volume mixed"),
        ("volumes 1 projected sources 0 secret", "projected.sources.secret.new of the volume mixed"),
        ("volumes 1 projected sources 0 secret items 0", "projected.sources.secret.items.new of the volume mixed"),
        ("containers 0 env 0", "env.new of container web"),
        ("containers 0 env 0 valueFrom", "env.valueFrom.new of container web"),
        ("containers 0 env 0 valueFrom secretKeyRef", "env.valueFrom.secretKeyRef.new of container web"),
        ("containers 0 envFrom 0", "envFrom.new of container web"),
        ("containers 0 envFrom 0 secretRef", "envFrom.secretRef.new of container web"),
    ],
)
def test_an_unknown_field_gets_a_warning_if_its_secret_is_replaced(path, subject):
    def warnings(secret, value):
        document = with_every_field(secret)
        part = document["spec"]
        for step in path.split():
            part = part[int(step) if step.isdigit() else step]
        part["new"] = value
        return ask(document).get("warnings", [])

    (warning,) = warnings("db", 0)
    assert f"the field {subject} " in warning
    assert warnings("db", None) == warnings("kept", 0) == []


@pytest.mark.parametrize(
    ("item", "sub_path", "named"),
    [({"key": "a b"}, "", "'a b'"), ({"path": "./..a"}, "", "'..a'"), ({}, "..a", "'..a'")],
)
def test_a_key_or_path_that_no_secret_can_have_is_named_in_a_denial(item, sub_path, named):
    volume = {"name": "db", "secret": {"secretName": "db", "items": [{"key": "a", "path": "a", **item}]}}
    app = web(volumeMounts=[mount("db", "/db", subPath=sub_path)])
    assert named in denial(pod(replacing("db"), containers=[app], volumes=[volume]))
