"""Pods in a service mesh, whichever webhook runs first."""

import copy

import pytest

from ....fakes.velero import EXCLUDED
from .webhook import container, denial, injected, pod

ISTIO, LINKERD = "traffic.sidecar.istio.io/excludeOutboundPorts", "config.linkerd.io/skip-outbound-ports"
SKIP = "--outbound-ports-to-ignore"


def meshed(what, proxy, setup=None, native=False, **more):
    """As a mesh's webhook leaves it."""
    out = copy.deepcopy(what)
    inits = out["spec"].setdefault("initContainers", [])
    if native:
        inits.insert(0, {"name": proxy, "restartPolicy": "Always", **more})
    else:
        out["spec"]["containers"].append({"name": proxy, **more})
    inits[:0] = [setup] if setup else []
    return out


def in_order(what, ours_first, *mesh, **more):
    done = injected(meshed(injected(what) if ours_first else what, *mesh, **more))
    assert injected(done) == done
    return done


@pytest.mark.parametrize("ours_first", [True, False])
@pytest.mark.parametrize("native", [True, False])
@pytest.mark.parametrize(("proxy", "key"), [("istio-proxy", ISTIO), ("linkerd-proxy", LINKERD)])
@pytest.mark.parametrize(
    ("own", "merged"),
    [(None, "8400"), ("", "8400"), ("5432, 18400,", "5432,18400,8400"), ("8400, 25", "8400, 25")],
)
def test_store_port_is_added_to_the_excluded_ports(ours_first, native, proxy, key, own, merged):
    done = in_order(pod({} if own is None else {key: own}), ours_first, proxy, native=native)
    assert {k: v for k, v in done["metadata"]["annotations"].items() if k in (ISTIO, LINKERD)} == {key: merged}


@pytest.mark.parametrize("ours_first", [True, False])
@pytest.mark.parametrize(
    ("mesh", "given", "expected"),
    [
        ("istio", ["istio-iptables", "-u", "1337"], ["istio-iptables", "-u", "1337", "-o", "8400"]),
        ("istio", ["istio-iptables", "-o", "25", "-u", "1337"], ["istio-iptables", "-o", "25,8400", "-u", "1337"]),
        ("linkerd", [SKIP, "4567,4568"], [SKIP, "4567,4568,8400"]),
        ("linkerd", [f"{SKIP}=443"], [f"{SKIP}=443,8400"]),
    ],
)
def test_mesh_setup_container_excludes_the_store_port(ours_first, mesh, given, expected):
    done = in_order(pod(), ours_first, f"{mesh}-proxy", {"name": f"{mesh}-init", "args": given})
    assert container(done, f"{mesh}-init")["args"] == expected


@pytest.mark.parametrize("mode", ["native", "classic"])
@pytest.mark.parametrize(
    ("ours_first", "native", "setup", "capture", "user"),
    [
        (False, False, "istio-validation", "true", 1337),
        (False, True, "istio-validation", "true", 1337),
        (True, False, "istio-validation", "true", 1337),
        (True, True, "istio-validation", "true", None),
        (False, False, "istio-validation", "false", None),
        (False, False, "istio-init", "true", None),
    ],
)
def test_sidecar_runs_as_proxy_user_to_resolve_names_before_the_proxy_starts(
    mode, ours_first, native, setup, capture, user
):
    proxy = {"env": [{"name": "ISTIO_META_DNS_CAPTURE", "value": capture}], "securityContext": {"runAsUser": 1337}}
    done = in_order(pod({"raftsafe.io/mode": mode}), ours_first, "istio-proxy", {"name": setup}, native, **proxy)
    ours = ["raftsafe-sidecar", *["raftsafe-init"] * (mode == "classic")]
    assert {container(done, name)["securityContext"].get("runAsUser") for name in ours} == {user}


def test_a_changed_user_does_not_shift_the_mounts_of_later_init_containers():
    proxy = {"env": [{"name": "ISTIO_META_DNS_CAPTURE", "value": "true"}], "securityContext": {"runAsUser": 1337}}
    what = meshed(injected(pod()), "istio-proxy", {"name": "istio-validation"}, **proxy)
    what["spec"]["initContainers"].append({"name": "late"})
    assert container(injected(what), "late")["volumeMounts"][0]["name"] == "raftsafe"


def test_mesh_exclusion_is_added_to_a_pod_without_annotations():
    what = meshed(pod(), "istio-proxy") | {"metadata": {"labels": {"raftsafe.io/inject": "true"}}}
    assert injected(what)["metadata"]["annotations"].items() >= {(ISTIO, "8400"), ("raftsafe.io/status", "injected")}


def test_pod_without_a_mesh_or_with_opt_out_gets_no_exclusion():
    assert injected(pod())["metadata"]["annotations"].keys() == {"raftsafe.io/inject", "raftsafe.io/status", EXCLUDED}
    setup = {"name": "istio-init", "args": ["istio-iptables"]}
    done = in_order(pod({"raftsafe.io/bypass-mesh": "false"}), False, "istio-proxy", setup)
    assert ISTIO not in done["metadata"]["annotations"] and container(done, "istio-init")["args"] == setup["args"]
    assert 'bypass-mesh must be "true" or "false"' in denial(pod({"raftsafe.io/bypass-mesh": "no"}))


@pytest.mark.parametrize("ours_first", [True, False])
def test_env_rule_for_every_container_skips_mesh_containers(ours_first):
    what = pod({"raftsafe.io/env": "db"}, containers=[{"name": "web", "command": ["/web"]}])
    done = in_order(what, ours_first, "linkerd-proxy", {"name": "linkerd-network-validator", "command": ["/check"]})
    assert container(done, "web")["command"][0].endswith("safe-env")
    assert container(done, "linkerd-network-validator")["command"] == ["/check"]


def test_the_proxy_of_a_gateway_is_its_application():
    assert "has no `command`" in denial(pod({"raftsafe.io/env": "db"}, containers=[{"name": "istio-proxy"}]))
