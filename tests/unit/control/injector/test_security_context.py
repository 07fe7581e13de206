"""The injected containers have the security settings that a policy may require of every container."""

import pytest

from raftsafe.control.injector.annotations import MODES

from .webhook import ask, injected, pod

GROUP = {"runAsUser": 1000, "runAsGroup": 2000}
APPARMOR = {"appArmorProfile": {"type": "RuntimeDefault"}}


def ours(*contexts, annotations=None, mounts=(), **spec):
    """Return the security context of the injected containers, in a pod whose own containers have these."""
    containers = [
        {"name": f"app-{number}", "securityContext": context, "volumeMounts": list(mounts)}
        for number, context in enumerate(contexts)
    ]
    given = {f"raftsafe.io/{name}": text for name, text in (annotations or {}).items()}
    done = injected(pod(given, containers=containers, **spec))
    assert "patch" not in ask(done)
    everything = (*done["spec"]["initContainers"], *done["spec"]["containers"])
    first, *others = (each["securityContext"] for each in everything if each["name"].startswith("raftsafe-"))
    assert all(other == first for other in others)
    return first


@pytest.mark.parametrize("mode", MODES)
def test_group_of_the_applications_is_taken_but_not_their_user(mode):
    context = ours(GROUP, {"runAsGroup": 3000}, annotations={"mode": mode})
    assert (context["runAsUser"], context["runAsGroup"]) == (65532, 2000)


def test_a_group_comes_with_a_user_because_runtimes_reject_it_alone():
    assert ours({"runAsGroup": 2000})["runAsUser"] == 65532


def test_no_group_is_taken_unless_all_have_one_of_their_own():
    assert "runAsGroup" not in ours(GROUP, {})
    assert "runAsGroup" not in ours(GROUP, {"runAsGroup": 0})
    assert "runAsGroup" not in ours(GROUP, securityContext={"runAsGroup": 5})


@pytest.mark.parametrize(
    ("annotations", "of_pod", "group"),
    [
        ({"file-mode": "0440"}, {}, None),
        ({"render": '[{"path": "a", "format": "env", "mode": "0440"}]'}, {}, None),
        ({"file-mode": "0400"}, {"runAsUser": 1000}, 2000),
        ({"file-mode": "0440"}, {"fsGroup": 7}, 2000),
        ({"file-mode": "0440", "file-group": "7"}, {"supplementalGroups": [7]}, 2000),
        ({"file-mode": "0440", "file-group": "0"}, {"fsGroup": 7}, None),
    ],
)
def test_group_is_taken_only_if_the_same_users_can_read_the_files(annotations, of_pod, group):
    assert ours(GROUP, annotations=annotations, securityContext=of_pod).get("runAsGroup") == group


@pytest.mark.parametrize(
    ("mode", "more", "of_pod", "group"),
    [
        (0o644, {}, {}, 2000),
        (0o440, {}, {}, 0),
        (0o440, {}, {"fsGroup": 7}, 2000),
        (0o440, {"file-mode": "0444"}, {}, None),
    ],
)
def test_replaced_volume_keeps_its_readers(mode, more, of_pod, group):
    volumes = [{"name": "db", "secret": {"secretName": "db", "defaultMode": mode}}]
    mounts, annotations = [{"name": "db", "mountPath": "/db"}], {"replace-secrets": "db", **more}
    context = ours(GROUP, annotations=annotations, mounts=mounts, volumes=volumes, securityContext=of_pod)
    assert context.get("runAsGroup") == group


def test_sidecar_that_reads_a_volume_of_the_pod_keeps_its_group():
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    render = {"render": '[{"path": "a", "format": "template", "template_file": "/data/a"}]'}
    mounts = [{"name": "data", "mountPath": "/data"}]
    assert "runAsGroup" not in ours(GROUP, annotations=render, mounts=mounts, volumes=volumes)


def test_harmless_settings_are_taken_if_all_containers_have_them():
    harmless = {**APPARMOR, "privileged": False, "procMount": "Default"}
    assert harmless.items() <= ours(harmless, harmless).items()
    assert not harmless.keys() & ours(harmless, {}).keys()


def test_privileges_and_an_applications_own_profiles_are_never_taken():
    profile = {"type": "Localhost", "localhostProfile": "web"}
    own = {"appArmorProfile": profile, "seccompProfile": profile, "privileged": True, "procMount": "Unmasked"}
    assert ours({**own, "seLinuxOptions": {"type": "spc_t"}}) == ours({})
