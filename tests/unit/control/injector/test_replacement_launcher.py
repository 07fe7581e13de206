"""The webhook, the sidecar's renderer and the real launcher together give a process what the kubelet would have given.

The model of the kubelet follows makeEnvironmentVariables, and Expand in third_party/forked/golang/expansion.
"""

import base64
import json
import resource
import subprocess

import pytest

from raftsafe.control.injector.pods import INJECTED_CONTAINERS, LAUNCHER_DIRECTORY, START_LAUNCHER
from raftsafe.sidecar.files.mirror import unpack
from raftsafe.sidecar.render import replaced
from raftsafe.sidecar.settings import render_rules, replacement

from ....e2e.charts.generator import Generator
from ....fakes.programs import build, variables
from .launcher import as_text, expand, kubelet, launch, write_values
from .webhook import env, injected, pod

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    return build(tmp_path_factory.mktemp("launcher") / "built")


def add_variables(spec):
    """Do what a monitoring agent's webhook does."""
    for each in (*spec["initContainers"], *spec["containers"]):
        if each["name"] not in INJECTED_CONTAINERS:
            each["env"] = [{"name": "AGENT", "value": "first"}, *each["env"], {"name": "LAST", "value": "$(A)"}]
            each["envFrom"] = [{"configMapRef": {"name": "agent", "optional": True}}, *each.get("envFrom", ())]


def launched_containers(seed):
    """Yield each container that gets the launcher: its variables file, and what the kubelet makes of both versions."""
    case = Generator(seed).case()
    kept, config_map = case.others
    others = {
        kept["metadata"]["name"]: as_text({key: base64.b64decode(value) for key, value in kept["data"].items()}),
        config_map["metadata"]["name"]: config_map["data"],
    }
    everything = others | {name: as_text(fields) for name, fields in case.replaced.items()}
    pod = injected(json.loads(json.dumps({"metadata": {"annotations": case.annotations}, "spec": case.spec})))
    if seed % 2:
        add_variables(pod["spec"])
        add_variables(case.spec)
        pod = injected(pod)
    spec = pod["spec"]
    created = {each["name"]: each for each in (*spec["initContainers"], *spec["containers"])}
    sidecar = next(each for name, each in created.items() if name in INJECTED_CONTAINERS)
    plan = replacement.parse(expand(env(sidecar)["SAFE_REPLACE"], {}))
    rules = {rule.path: rule for rule in render_rules.replacement_rules(plan)}
    secrets = {f"shop/{name}": fields for name, fields in case.replaced.items()}
    for original in (*case.spec["initContainers"], *case.spec["containers"]):
        if rule := rules.get(render_rules.variables_path(original["name"])):
            records = unpack(replaced.render(rule, secrets))[replacement.VALUES_FILE].data
            yield records, kubelet(original, everything), kubelet(created[original["name"]], others)


@pytest.mark.parametrize("first_seed", [0, 20, 40])
def test_random_containers_get_the_kubelets_variables_and_arguments(programs, tmp_path, first_seed):
    containers = [each for seed in range(first_seed, first_seed + 20) for each in launched_containers(seed)]
    assert len(containers) > 50
    for records, (expected_values, expected_words), (values, words) in containers:
        write_values(tmp_path, records)
        shown = variables(launch(programs, tmp_path, "--start", [programs[1]], values))
        assert {name.decode(): value.decode() for name, value in shown.items()} == expected_values
        assert words[: len(START_LAUNCHER)] == list(START_LAUNCHER)
        printed = launch(programs, tmp_path, "--start", ["/usr/bin/printf", r"%s\0", *words], values)
        found = printed.decode().split("\0")[:-1]
        assert found[len(found) - len(expected_words) :] == expected_words  # the image's command may precede them


FORGED = "<raftsafe:200000:PASSWORD=:raftsafe>"
PRINT_ARGUMENTS = ["/usr/bin/printf", r"%s\0"]


def banner_pod():
    """Return a pod that mixes a ConfigMap's text with a password in every way, before and after the webhook."""
    optional = {"configMapKeyRef": {"name": "site", "key": "BANNER", "optional": True}}
    container = {
        "name": "web",
        "image": "web",
        "command": PRINT_ARGUMENTS,
        "args": ["$(BANNER)", "$(PASSWORD)", "$(BANNER) $(URL)", "$(HALF)$(REST)", "$(AGAIN)", FORGED],
        "envFrom": [{"secretRef": {"name": "db"}}, {"configMapRef": {"name": "site"}}],
        "env": [
            {"name": "LITERAL", "value": FORGED},
            {"name": "URL", "value": "$(BANNER)/$(PASSWORD)/$(HALF)$(REST)"},
            {"name": "URL", "value": "$(URL)?$(BANNER)"},
            {"name": "AGAIN", "value": "$(PASSWORD)"},
            {"name": "AGAIN", "valueFrom": optional},
        ],
    }
    pod = {"metadata": {"annotations": {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "db"}}}
    return container, injected(json.loads(json.dumps({**pod, "spec": {"containers": [container]}})))


def start(programs, directory, pod, objects, edit=lambda values, words: None):
    """Return the variables and the arguments that the pod's application gets with the password `hidden`."""
    sidecar = next(each for each in pod["spec"]["initContainers"] if each["name"] in INJECTED_CONTAINERS)
    (rule,) = render_rules.replacement_rules(replacement.parse(expand(env(sidecar)["SAFE_REPLACE"], {})))
    bundle = replaced.render(rule, {"shop/db": {"PASSWORD": b"hidden"}})
    write_values(directory, unpack(bundle)[replacement.VALUES_FILE].data)
    values, words = kubelet(pod["spec"]["containers"][0], objects)
    edit(values, words)
    printed = launch(programs, directory, "--start", words[len(START_LAUNCHER) :], values)
    shown = variables(launch(programs, directory, "--exec", [programs[1]], values))
    return {name.decode(): value.decode() for name, value in shown.items()}, printed.decode().split("\0")[:-1]


@pytest.mark.parametrize("reviews", [1, 2])
@pytest.mark.parametrize(
    "banner",
    [FORGED, "<raftsafe:200000:PASSWORD=", ":raftsafe>", "<raftsafe:0:A=", FORGED.replace("=", "=$(PASSWORD)")],
)
def test_text_from_a_config_map_is_never_expanded(programs, tmp_path, banner, reviews):
    container, pod = banner_pod()
    site = {"BANNER": banner, "HALF": FORGED[:5], "REST": FORGED[5:]}
    forged_shadows = {"RAFTSAFE_KEEP_0_SHADOWS": "ENV_BANNER=", "RAFTSAFE_KEEP_0_ENV_BANNER": "x" * len(banner)}
    values, words = kubelet(container, {"site": site, "db": {"PASSWORD": "hidden"}})
    pod = injected(pod) if reviews == 2 else pod
    assert start(programs, tmp_path, pod, {"site": site | forged_shadows}) == (values, words[len(PRINT_ARGUMENTS) :])


def without_shadows(values, words):
    for name in [name for name in values if name.startswith("RAFTSAFE_KEEP_0_")]:
        del values[name]


def edit_after_the_last_review(values, words):
    values["URL"] = "agent " + values["URL"]
    words.append("--agent")


@pytest.mark.parametrize("edit", [without_shadows, edit_after_the_last_review])
def test_a_pod_whose_shadows_a_later_webhook_has_changed_gets_its_values(programs, tmp_path, edit):
    site = {"BANNER": "b", "HALF": "h", "REST": "r"}
    values, words = start(programs, tmp_path, banner_pod()[1], {"site": site}, edit)
    assert values["URL"].endswith("b/hidden/hr?b") and words[:3] == ["b", "hidden", "b b/hidden/hr?b"]


def test_a_probe_gets_the_values_that_its_container_started_with(programs, tmp_path):
    def shown(mode):
        return variables(launch(programs, tmp_path, mode, [programs[1]], {}))

    write_values(tmp_path, b"0 A=first\0")
    assert shown("--start") == {b"A": b"first"}
    write_values(tmp_path, b"0 A=second\0")
    assert shown("--exec") == {b"A": b"first"}
    assert shown("--start") == {b"A": b"second"}
    (tmp_path / replacement.VARIABLES / replacement.VALUES_FILE).unlink()
    assert shown("--exec") == {b"A": b"second"}
    restarted = subprocess.run([programs[0], "--start", tmp_path, programs[1]], capture_output=True, check=False)
    assert (restarted.returncode, restarted.stdout) == (125, b"")


@pytest.mark.parametrize(
    ("program", "code", "liveness_code"),
    [
        ("absent", 127, 0),
        ("./absent", 127, 0),
        ("not-executable", 126, 0),
        ("./directory", 126, 0),
        # The runtime starts these, so the kubelet counts their failure.
        ("exits-with-127", 127, 127),
        ("lacks-interpreter", 127, 127),
        ("./lacks-interpreter", 127, 127),
    ],
)
def test_only_a_liveness_probe_passes_if_its_program_is_missing(programs, tmp_path, program, code, liveness_code):
    for name, text, mode in (
        ("not-executable", "#!/bin/sh\n", 0o644),
        ("exits-with-127", "#!/bin/sh\nexit 127\n", 0o755),
        ("lacks-interpreter", "#!/absent\n", 0o755),
    ):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(mode)
    (tmp_path / "directory").mkdir()
    write_values(tmp_path, b"0 A=a\0")
    action = {"exec": {"command": [program]}}
    probes = dict.fromkeys(("livenessProbe", "readinessProbe", "startupProbe"), action)
    hooks = dict.fromkeys(("postStart", "preStop"), action)
    web = {"name": "web", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}], "lifecycle": hooks, **probes}
    created = injected(json.loads(json.dumps(pod({"raftsafe.io/replace-secrets": "db"}, containers=[web]))))
    assert injected(created) == created
    (moved,) = created["spec"]["containers"]

    def run(handler):
        words = [word.replace(LAUNCHER_DIRECTORY, str(tmp_path)) for word in handler["exec"]["command"][1:]]
        path = {"PATH": f"/absent:{tmp_path}"}
        return subprocess.run(
            [programs[0], *words], env=path, cwd=tmp_path, capture_output=True, check=False
        ).returncode

    codes = {kind: run((moved | moved["lifecycle"])[kind]) for kind in probes | hooks}
    assert codes == dict.fromkeys(codes, code) | {"livenessProbe": liveness_code}


@pytest.mark.parametrize("form", ["env", "replace-secrets"])
def test_many_variables_cost_about_as_much_at_once_as_in_parts(programs, tmp_path, form):
    def cpu_seconds(count):
        position = "" if form == "env" else "0 "
        write_values(tmp_path, "".join(f"{position}KEY_{number}=x\0" for number in range(count)).encode())
        source = [tmp_path / "variables" / "values"] if form == "env" else ["--exec", tmp_path]
        services = {f"WEB_{number}_PORT": "80" for number in range(count)}
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        subprocess.run([programs[0], *source, "/bin/true"], env=services, check=True)
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    assert min(cpu_seconds(10_000) for _ in range(2)) < 4 * sum(cpu_seconds(250) for _ in range(40))
