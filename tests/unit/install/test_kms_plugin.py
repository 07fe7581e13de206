"""`safe install --kms`, with the example of the manual."""

import re
from pathlib import Path

import pytest
import yaml

from raftsafe.cli.run import run
from raftsafe.install import kms_plugin, manifests

pytestmark = pytest.mark.extended

PAGE = (Path(__file__).parents[3] / "docs" / "kms.md").read_text()
EXAMPLE, AWS, GOOGLE, AZURE = re.findall(r"```yaml\n(.*?)```", PAGE, re.S)


def install(tmp_path: Path, text: str) -> int:
    (tmp_path / "kms.yaml").write_text(text)
    return run(["install", "--kms", str(tmp_path / "kms.yaml")])


def test_the_plugin_starts_first_and_shares_only_its_socket(tmp_path, capsys):
    assert install(tmp_path, EXAMPLE) == 0
    found = {
        (each["kind"], each["metadata"]["name"]): each
        for each in yaml.load_all(capsys.readouterr().out, yaml.CSafeLoader)
    }
    pod = found["StatefulSet", "safe"]["spec"]["template"]["spec"]
    plugin, identity, node = *pod["initContainers"], *pod["containers"]
    assert (plugin["restartPolicy"], plugin["securityContext"]) == ("Always", node["securityContext"])
    (mount,) = plugin["volumeMounts"]
    assert {"name": mount["name"], "emptyDir": {"medium": "Memory", "sizeLimit": "16Mi"}} in pod["volumes"]
    for container in (identity, node):
        (socket,) = (each["value"] for each in container["env"] if each["name"] == "SAFE_KMS_SOCKET")
        assert mount in container["volumeMounts"] and str(Path(socket).parent) == mount["mountPath"]
        assert f"-socket=unix://{socket}" in plugin["args"]
    assert {"ports": [{"port": 8200, "protocol": "TCP"}]} in found["NetworkPolicy", "safe-node"]["spec"]["egress"]


def changes(plugin):
    """Return the egress rules that the plugin adds to the nodes' policy, and the annotated service accounts."""
    with_plugin = manifests.install(manifests.load(), manifests.Options(kms=plugin, backup="@daily"))
    before, after = (
        document["spec"]["egress"]
        for document in (*manifests.load(), *with_plugin)
        if (document["kind"], document["metadata"]["name"]) == ("NetworkPolicy", "safe-node")
    )
    accounts = (document["metadata"] for document in with_plugin if document["kind"] == "ServiceAccount")
    annotated = [metadata["name"] for metadata in accounts if "annotations" in metadata]
    return [rule for rule in after if rule not in before], annotated


def rule_for(cidr, port):
    return {"to": [{"ipBlock": {"cidr": cidr}}], "ports": [{"port": port, "protocol": "TCP"}]}


@pytest.mark.parametrize(
    ("recipe", "rules", "annotated"),
    [
        (AWS, [], ["safe-node"]),
        (GOOGLE, [rule_for("169.254.169.254/32", 80)], []),
        (AZURE, [rule_for("169.254.169.254/32", 80)], []),
    ],
    ids=["aws", "google", "azure"],
)
def test_cloud_recipe_renders_egress_only_to_its_credential_service(recipe, rules, annotated):
    plugin = yaml.safe_load(recipe)
    assert any(argument.endswith(kms_plugin.SOCKET) for argument in plugin["args"])
    assert changes(plugin) == (rules, annotated)


def test_ipv6_credential_endpoint_allows_one_address():
    assert changes({"image": "a", "credentialEndpoints": ["[2001:db8::1]:988"]}) == (
        [rule_for("2001:db8::1/128", 988)],
        [],
    )


def test_endpoint_pattern_accepts_exactly_the_valid_ports_and_octets():
    assert [n for n in range(70000) if kms_plugin.ENDPOINT.fullmatch(f"192.0.2.1:{n}")] == list(kms_plugin.PORTS)
    assert [n for n in range(1000) if kms_plugin.ENDPOINT.fullmatch(f"192.0.2.{n}:80")] == list(range(256))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "with the plugin's `image`"),
        ("- image: a", "with the plugin's `image`"),
        ("image: a\n---\nimage: b", "one YAML object"),
        ("image: [hunter2", "starts in line 1"),
        ("image: a\nenv: &a [*a]", "line 2 has an alias"),
        ("image: a\nargs: hunter2", "args: Expected `array`"),
        ("image: a\nlivenessProbe: {}", "a probe would take nodes out of service"),
        ("image: a\nhunter2: a", "it accepts only image, "),
        ("image: a\negressPorts: [0]", "1 to 65535"),
        ("image: a\ncredentialEndpoints: ['hunter2:80']", "IP addresses with a port"),
        ("image: a\nvolumes: [{name: run}]", "cannot be named"),
        ("image: a\nvolumeMounts: [{name: run, mountPath: /a}]", "cannot mount"),
        ("image: a\nvolumeMounts: [{name: a, mountPath: /run/kms/}]", "cannot mount"),
    ],
)
def test_a_wrong_file_is_refused_and_not_quoted(tmp_path, capsys, text, cause):
    assert install(tmp_path, text) == 2
    out, err = capsys.readouterr()
    assert out == "" and cause in " ".join(err.split()) and "hunter2" not in err
