"""The output of `safe install`, and its errors for invalid options."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftsafe.cli.run import run
from raftsafe.control.controller import bundle, settings
from raftsafe.install import manifests

pytestmark = pytest.mark.slow


def parse(text: str) -> Iterator[Any]:
    """Parse a YAML stream, with libyaml if it is installed, which is several times faster."""
    return yaml.load_all(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def test_install_prints_the_manifests(capsys):
    assert run(["install"]) == 0
    assert list(parse(capsys.readouterr().out)) == manifests.load()


def test_options_are_applied_to_the_manifests(capsys):
    assert run(["install", "--replicas", "5", "--namespace", "n2", "--image", "i:1", "--storage-class", ""]) == 0
    options = manifests.Options(replicas=5, namespace="n2", image="i:1", storage_class="")
    assert list(parse(capsys.readouterr().out)) == manifests.install(manifests.load(), options)


def environment(container):
    """Return the variables as a kubelet would set them."""
    return {each["name"]: each.get("value", "pod").replace("$(SAFE_NAMESPACE)", "pod") for each in container["env"]}


@pytest.mark.parametrize(("wait", "seconds"), [("", 900), ("90s", 90), ("2h", 7200), ("off", None)])
def test_replace_after_is_passed_to_safe_control(wait, seconds, capsys):
    assert run(["install", *(["--replace-after", wait] if wait else [])]) == 0
    (control,) = (each for each in parse(capsys.readouterr().out) if each["kind"] == "Deployment")
    env = environment(control["spec"]["template"]["spec"]["containers"][0])
    assert settings.load(env).replace_after == seconds
    with pytest.raises(settings.SettingsError, match="SAFE_REPLACE_AFTER"):
        settings.load(env | {"SAFE_REPLACE_AFTER": "15"})


@pytest.mark.parametrize("off", [None, "strict-reveal", "require-pod-tokens", "restart-workloads"])
def test_each_protection_is_on_unless_it_is_turned_off(capsys, off):
    assert run(["install", *([f"--no-{off}"] if off else [])]) == 0
    found = {(each["kind"], each["metadata"]["name"]): each for each in parse(capsys.readouterr().out)}
    env = environment(found["StatefulSet", "safe"]["spec"]["template"]["spec"]["containers"][0])
    states = {
        "strict-reveal": env["SAFE_STRICT_REVEAL"] == "true",
        "require-pod-tokens": env["SAFE_REQUIRE_POD_TOKENS"] == "true",
        "restart-workloads": bool(found["ClusterRoleBinding", "raftsafe-restart"]["subjects"]),
    }
    assert states == {name: name != off for name in states}


def test_options_of_safe_control_reach_its_settings_its_port_and_its_policy(capsys):
    assert run(["install", "--vault-json", "--webhook-port", "8443"]) == 0
    documents = parse(capsys.readouterr().out)
    found = {each["kind"]: each.get("spec") for each in documents if each["metadata"]["name"] == "safe-control"}
    (container,) = found["Deployment"]["template"]["spec"]["containers"]
    loaded = settings.load(environment(container))
    assert loaded.vault_json and loaded.port == container["ports"][0]["containerPort"] == 8443
    assert {"port": 8443, "protocol": "TCP"} in found["NetworkPolicy"]["ingress"][0]["ports"]


def test_review_lists_objects_and_rights(capsys):
    assert run(["install", "--review"]) == 0
    text = capsys.readouterr().out
    for document in manifests.load():
        assert f"{document['kind']}  " in text and document["metadata"]["name"] in text
    words = " ".join(text.split())  # columns are as wide as their widest word
    assert "raftsafe/safe-node everywhere create tokenreviews.authentication.k8s.io" in words


@pytest.mark.parametrize("namespace", ["raftsafe", "size"])
def test_review_gives_each_admission_policy_its_own_purpose(namespace, capsys):
    assert run(["install", "--review", "--backup", "@daily", "--namespace", namespace]) == 0
    rows = [line.split(maxsplit=3) for line in capsys.readouterr().out.splitlines()]
    purposes = [row[3] for row in rows if row[:1] == ["ValidatingAdmissionPolicy"]]
    assert len(set(purposes)) == len(purposes) > 1


@pytest.mark.parametrize(
    "arguments",
    [
        ["--replicas", "4"],
        ["--namespace", "kube-system"],
        ["--image", "a b"],
        ["--webhook-port", "443"],
        ["--replace-after", "0"],
    ],
)
def test_invalid_options_are_usage_errors(arguments, capsys):
    assert run(["install", *arguments]) == 2
    out, err = capsys.readouterr()
    assert out == "" and arguments[0] in err


def test_review_with_a_chart_warns_that_it_has_no_effect(tmp_path, capsys):
    assert run(["install", "--chart", str(tmp_path / "chart"), "--review"]) == 0
    assert "--review has no effect" in capsys.readouterr().err


def test_a_chart_is_written_once_with_the_options_as_its_values(tmp_path, capsys):
    """What it gives is in tests/packaging/manifests/test_chart.py."""
    folder = str(tmp_path / "a chart")
    assert run(["install", "--chart", folder, "--replicas", "5"]) == 0
    assert f"helm install raftsafe '{folder}' " in capsys.readouterr().out
    assert yaml.safe_load((tmp_path / "a chart" / "values.yaml").read_text())["replicas"] == 5
    assert run(["install", "--chart", folder]) == 2
    assert "is not empty" in capsys.readouterr().err
    assert run(["install", "--chart", str(tmp_path / "b"), "--namespace", "other"]) == 2
    assert not (tmp_path / "b").exists()


def test_documented_uninstall_leaves_nothing_behind():
    """SafeSecrets while the controller can still let them go; its bundles when it cannot make them again."""
    text = (Path(__file__).parents[4] / "docs" / "operating.md").read_text("utf-8")
    before, _, after = text.partition("(set -o pipefail; safe install | kubectl delete --ignore-not-found -f -) &&")
    assert before.rstrip().endswith("kubectl delete safesecrets --all -A")
    key, _, value = after.split()[5].partition("=")
    assert after.split()[:5] == ["kubectl", "delete", "configmaps", "-A", "-l"] and bundle.LABELS[key] == value


def test_an_assigned_user_leaves_no_id_in_any_pod(capsys):
    assert run(["install", "--assigned-user", "--backup", "@daily"]) == 0
    text = capsys.readouterr().out
    assert "65532" not in text and text.count("runAsNonRoot: true") == 3


def test_monitor_labels_reach_what_prometheus_and_grafana_select(capsys):
    assert (
        run(["install", "--service-monitor", "a/b", "--monitor-label", "release=x", "--monitor-label", "a.b/c="]) == 0
    )
    labels = {each["kind"]: each["metadata"]["labels"] for each in parse(capsys.readouterr().out)}
    for kind in ("ServiceMonitor", "PrometheusRule", "ConfigMap"):
        assert labels[kind].items() >= {"release": "x", "a.b/c": ""}.items()
    assert "release" not in labels["StatefulSet"]
    for wrong in ("release", "a=b,c=d", "app.kubernetes.io/name=x"):
        assert run(["install", "--service-monitor", "a/b", "--monitor-label", wrong]) == 2
    assert run(["install", "--monitor-label", "release=x"]) == 2


@pytest.mark.parametrize(
    ("variable", "arguments"),
    [
        ("", ["--store-namespace", "other", "install"]),
        ("", ["--store-namespace", "other", "install", "--namespace", "other"]),
        ("other", ["install"]),
        ("third", ["--store-namespace", "other", "install"]),
        ("third", ["install", "--namespace", "other"]),
    ],
)
def test_install_prints_the_store_that_the_option_or_variable_names(variable, arguments, capsys, monkeypatch):
    monkeypatch.setenv("SAFE_NAMESPACE", variable)
    assert run(arguments) == 0
    expected = manifests.install(manifests.load(), manifests.Options(namespace="other"))
    assert list(parse(capsys.readouterr().out)) == expected


def test_install_refuses_two_namespace_options_that_disagree(capsys):
    assert run(["--store-namespace", "other", "install", "--namespace", "raftsafe"]) == 2
    printed = capsys.readouterr()
    assert printed.out == "" and "different namespaces" in printed.err


def test_chart_hint_names_the_namespace_of_the_global_option(tmp_path, capsys):
    assert run(["--store-namespace", "other", "install", "--chart", str(tmp_path / "chart")]) == 0
    assert "--namespace other " in capsys.readouterr().out
