"""A real Prometheus scrapes two real stores, with the options and the token that the manual gives.

The test does the operator's part: it turns each ServiceMonitor into a scrape job, and lists the pods in a file. All
durations are shortened by the same factor.
"""

import contextlib
import json
import math
import re
import signal
import time
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

from raftsafe.install import installation

from ...fakes.reserved_port import reserved_port
from .control_plane import ControlPlane, Store, control_plane
from .programs import HOST, blocks, need, serving, until

INSTALL, VALUES = blocks("install.md", "6. Monitor the store")
MINUTE = 3.0
"""Seconds that one minute of the rules lasts."""
IGNORED = "Raftsafe(Disk|Writes|Delivery)Slow|RaftsafeNoBackup"
"""These depend on the speed of the host, or on how long the test takes."""


def shortened(text: str) -> str:
    """Each PromQL duration in the text."""
    minutes = {"s": 1 / 60, "m": 1, "h": 60}
    return re.sub(r"\b(\d+)([smh])\b", lambda found: f"{int(found[1]) * minutes[found[2]] * MINUTE * 1000:.0f}ms", text)


class Prometheus:
    def __init__(self, plane: ControlPlane, port: int) -> None:
        self.plane, self.folder = plane, plane.folder
        self.http = httpx.Client(base_url=f"http://{HOST}:{port}/api/v1", timeout=60, trust_env=False)
        self.config = {"global": {"evaluation_interval": shortened("30s")}, "rule_files": [], "scrape_configs": []}
        self.stores: dict[str, Store] = {}
        self.dashboard: dict[str, Any] = {}

    def add(self, namespace: str, store: Store, documents: list[dict[str, Any]]) -> None:
        by_kind = {each["kind"]: each for each in documents}
        for kind in ("ServiceMonitor", "PrometheusRule"):  # what kube-prometheus-stack selects by default
            assert by_kind[kind]["metadata"]["labels"]["release"] == "kube-prometheus-stack"
        (self.folder / f"{namespace}.rules").write_text(shortened(json.dumps(by_kind["PrometheusRule"]["spec"])))
        (endpoint,) = by_kind["ServiceMonitor"]["spec"]["endpoints"]
        self.config["rule_files"].append(f"{namespace}.rules")
        self.config["scrape_configs"].append(
            {
                "job_name": namespace,
                "scheme": endpoint["scheme"],
                "metrics_path": endpoint["path"],
                "scrape_interval": shortened(endpoint["interval"]),
                "bearer_token_file": f".{endpoint['bearerTokenFile']}",
                "tls_config": {
                    "server_name": endpoint["tlsConfig"]["serverName"],
                    "ca_file": str(store.folders.ca_file),
                },
                "file_sd_configs": [{"files": [f"targets/{namespace}.json"]}],
            }
        )
        self.stores[namespace] = store
        self.discover(*store.names, namespace=namespace)

    def mount_token(self) -> None:
        spec = yaml.safe_load(VALUES)["prometheus"]["prometheusSpec"]
        (volume,), (mount,) = spec["volumes"], spec["volumeMounts"]
        assert volume["name"] == mount["name"]
        (source,) = (each["serviceAccountToken"] for each in volume["projected"]["sources"])
        path = Path(f"{self.folder}{mount['mountPath']}") / source["path"]
        path.parent.mkdir(parents=True)
        path.write_text(self.plane.token("monitoring", "kube-prometheus-stack-prometheus", source["audience"]))

    def discover(self, *pods: str, namespace: str = "raftsafe") -> None:
        store = self.stores[namespace]
        targets = [
            {"targets": [f"{HOST}:{ports.admin}"], "labels": {"job": "safe-admin", "namespace": namespace, "pod": pod}}
            for pod, ports in zip(store.names, store.ports.nodes, strict=True)
            if pod in pods
        ]
        (self.folder / "targets").mkdir(exist_ok=True)
        (new := self.folder / "new.json").write_text(json.dumps(targets))
        new.replace(self.folder / "targets" / f"{namespace}.json")

    def query(self, expression: str) -> list[dict[str, Any]]:
        response = self.http.get("/query", params={"query": expression})
        assert response.is_success, response.text
        return response.json()["data"]["result"]

    def ready(self) -> bool:
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/rules").is_success
        return False

    def alerts(self, since: float | None = None) -> set[str]:
        """Those that fire now, or have fired since then, as namespace/name."""
        selector = f'ALERTS{{alertstate="firing", alertname!~"{IGNORED}"}}'
        found = self.query(f"{selector}[{math.ceil(time.time() - since)}s]" if since else selector)
        return {
            f"{each['metric']['namespace']}/{each['metric']['alertname'].removeprefix('Raftsafe')}" for each in found
        }

    def expect(self, *names: str) -> None:
        until(lambda: self.alerts() == {f"raftsafe/{name}" for name in names}, self.alerts)

    def healthy(self) -> None:
        until(lambda: len(self.query("raftsafe_ready == 1")) == 4, lambda: self.http.get("/targets").text)
        self.expect()

    def panels(self) -> dict[str, float | None]:
        """The first finite value of each query of the dashboard, by its title and letter."""
        found = {}
        for panel in self.dashboard["panels"]:
            for target in panel.get("targets", ()):
                expression = target["expr"].replace("$namespace", "raftsafe").replace("$__rate_interval", "1m")
                values = (float(each["value"][1]) for each in self.query(expression))
                found[f"{panel['title']} {target['refId']}"] = next(filter(math.isfinite, values), None)
        return found


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    need("prometheus")
    with contextlib.ExitStack() as stack:
        plane = stack.enter_context(control_plane(tmp_path_factory.mktemp("prometheus")))
        port = reserved_port()
        made = Prometheus(plane, port)
        stack.callback(made.http.close)
        made.mount_token()
        for namespace, nodes in (("raftsafe", 3), ("other", 1)):
            documents = plane.install(INSTALL.replace("| kubectl apply -f -", f"--namespace {namespace}"))
            made.add(namespace, stack.enter_context(Store(plane, namespace, nodes)), documents)
        (text,) = next(each for each in documents if each["metadata"]["name"] == "safe-dashboard")["data"].values()
        made.dashboard = json.loads(text)
        (plane.folder / "prometheus.json").write_text(json.dumps(made.config))
        flags = f"""--config.file=prometheus.json --storage.tsdb.path=tsdb --web.listen-address={HOST}:{port}
            --query.lookback-delta={shortened("5m")}"""
        stack.enter_context(serving(plane.folder, ["prometheus", *flags.split()], made.ready))
        yield made


@pytest.fixture
def prometheus(running):
    running.healthy()
    yield running
    assert [
        rule
        for group in running.http.get("/rules").json()["data"]["groups"]
        for rule in group["rules"]
        if rule["health"] == "err"
    ] == []


def test_every_query_of_the_dashboard_has_data(prometheus, tmp_path):
    store = prometheus.stores["raftsafe"]
    token = store.add_workload("web").token_file
    store.tokens.remove(token)
    token.write_text(store.plane.token("demo", "web", installation.DELIVERY_AUDIENCE))
    assert store.safe("backup", "keygen", str(tmp_path / "key")).code == 0
    assert store.safe("backup", "save", "--into", str(tmp_path), "--verify").code == 0

    def complete() -> bool:
        store.client().change("PUT", "/v1/secrets/demo/db", body={"fields": {"value": "eA=="}, "grants": ["demo/web"]})
        assert store.safe("list", env={"SAFE_TOKEN_FILE": str(token)}).code == 1  # a rejected request
        time.sleep(1)
        shown = prometheus.panels()
        return None not in shown.values() and shown["Connected sidecars A"] == 1 and shown["Backup age A"] < 600

    until(complete, prometheus.panels)
    shown = prometheus.panels()
    assert (shown["Quorum A"], shown["Nodes not ready A"], shown["Unhealthy disks A"]) == (1, 0, 0)
    (variable,) = (each for each in prometheus.dashboard["templating"]["list"] if each["name"] == "namespace")
    series = re.fullmatch(r"label_values\((.*), namespace\)", variable["query"]["query"])[1]
    assert {each["metric"]["namespace"] for each in prometheus.query(series)} == set(prometheus.stores)
    store.end_workload("web")


def test_a_rolling_update_fires_no_alert(prometheus):
    store, began = prometheus.stores["raftsafe"], time.time()
    for pod in reversed(store.names):
        prometheus.discover(*(each for each in store.names if each != pod))
        store.supervisor.end(pod, signal.SIGTERM)
        store.restart(pod)
        scraped = f'up{{namespace="raftsafe", pod="{pod}"}}'
        until(lambda scraped=scraped: not prometheus.query(scraped), prometheus.alerts)
        store.wait_ready([pod])
    prometheus.discover(*store.names)
    prometheus.healthy()
    assert prometheus.alerts(began) == set()


def test_alerts_fire_as_pods_disappear_and_resolve_when_they_return(prometheus):
    store, began = prometheus.stores["raftsafe"], time.time()
    store.kill("safe-2")
    prometheus.expect("NodeDown")
    prometheus.discover("safe-0", "safe-1")
    prometheus.expect("MemberMissing")
    assert prometheus.panels()["Nodes not ready A"] == 1

    store.kill("safe-1")
    prometheus.discover("safe-0")
    prometheus.expect("MemberMissing", "NoQuorum", "NoLeader")

    store.kill("safe-0")
    prometheus.discover()
    until(lambda: not prometheus.query('up{namespace="raftsafe"}'), prometheus.alerts)
    time.sleep(2 * MINUTE)  # alerts that depend on the lost series resolve
    prometheus.expect("NoQuorum")
    shown = prometheus.panels()
    assert (shown["Quorum A"], shown["Nodes not ready A"]) == (0, 3)

    store.restart(*store.names)
    prometheus.discover(*store.names)
    prometheus.healthy()
    assert [each for each in prometheus.alerts(began) if each.startswith("other/")] == []
