"""Exports this node's metrics in Prometheus' text format.

No label names a secret, a workload or a user, and each label has only a few values. All values are constants, except
those of `secret_namespace`, which names the largest namespaces and those near a limit.

The descriptions here are the reference for users, as HELP lines. docs/internals/metrics.md is generated from them.
"""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cryptography import x509
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from raftsafe.model.api import expiry
from raftsafe.node.api import canary_views, verified_backup
from raftsafe.node.api.interfaces import Services
from raftsafe.node.audit import audit_log
from raftsafe.node.backup.header import RECOVERY_KEY
from raftsafe.node.crypto.certs import LEAF_LIFETIME
from raftsafe.node.store import quotas
from raftsafe.node.tokens.binding_watch import WatchState

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
"""The format that generate_latest writes."""
DELIVERY_GAUGES: Final = ("connections", "subscribers", "handshakes", "sealed")
"""The delivery statistics that are gauges. The others are counters."""
AUTHORITIES: Final = ("peer-ca", "server-ca")
Samples = Iterable[tuple[tuple[str, ...], float]]
"""The samples of one metric, as pairs of label values and a number."""


class Metrics(Collector):
    """Collects the metrics at each scrape from the components that own them. It keeps no counts itself."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self)

    def text(self) -> bytes:
        text: bytes = generate_latest(self._registry)
        return text

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that registering this collector does not collect its metrics."""
        return ()

    def collect(self) -> Iterable[Metric]:
        yield from self._cluster()
        yield self._zone_majority()
        yield from self._volume()
        yield from self._sizes()
        yield self._rotations()
        yield self._logins_at_risk()
        yield self._appliers_failing()
        yield self._expiries()
        yield from self._namespaces()
        yield from self._latencies()
        yield from self._timestamps()
        yield from self._kms()
        yield self._restart_trouble()
        yield from self._delivery()
        yield self._token_watch()
        yield from _audit_metrics()

    def _cluster(self) -> Iterable[Metric]:
        """Yield the state of Raft and of this node."""
        status = self._services.raft.status()
        (correction_ms, _) = self._services.clock_status()
        for name, help_, value in (
            ("leader", "whether this node is the leader", status.state == "leader"),
            ("quorum", "whether this node is in contact with a majority", status.quorum),
            ("ready", "whether this node can serve requests", status.ready),
            ("disk_ok", "whether disk writes complete in time", status.disk_ok),
            ("disk_trouble", "whether files are missing or the volume is not writable", bool(status.disk.trouble)),
            ("erasing", "whether the volume may still contain a purged value or a retired key", status.disk.erasing),
            ("clock_correction_seconds", "correction that this node adds to its host's clock", correction_ms / 1000),
            ("term", "current Raft term, which rises with each leader election", status.term),
            ("commit_index", "last index known to be committed", status.commit_index),
            ("applied_index", "last index applied on this node", status.applied),
            ("last_index", "last index in this node's log", status.last_index),
            ("voters", "number of voting members", len(status.voters)),
            ("learners", "number of members that do not vote yet", len(status.learners)),
            ("peers_connected", "number of members connected to this node", len(status.connected)),
            ("secrets", "number of secrets, excluding deleted ones", len(self._services.store)),
        ):
            yield _unlabeled_gauge(name, help_, value)

    def _zone_majority(self) -> Metric:
        """Return whether one zone holds a majority of the voters, which is 1 while safe-control's report file exists.

        The report comes from safe-control, because a store node may not read Kubernetes nodes itself.
        """
        path = self._services.settings.zone_report_file
        help_ = "whether one zone holds a majority of the voters while another is available"
        return _unlabeled_gauge("zone_majority", help_, path is not None and os.path.exists(path))

    def _volume(self) -> Iterable[Metric]:
        """Yield the health and the free space of the volume."""
        disk = self._services.raft.status().disk
        for name, help_, count in (
            ("disk_losses", "number of times files went missing from the volume", disk.losses),
            ("disk_repairs", "number of times damage on the volume was repaired", disk.repairs),
            ("snapshot_failures", "snapshots that could not be written or installed", disk.snapshot_failures),
        ):
            yield _counter(name, help_, (), (((), float(count)),))
        for name, help_, value in (
            ("disk_repairing", "whether damage was found and is not repaired yet", disk.repairing),
            ("disk_damage_timestamp_seconds", "when damage was last found, 0 if none was", disk.damage_ms / 1000),
            (
                "set_aside_bytes",
                "size of the damaged files that are kept until this node is a voter again",
                disk.set_aside_bytes,
            ),
            ("snapshot_failing", "whether the last snapshot failed", bool(disk.snapshot_error)),
            ("volume_full", "whether only the reserve is left on the volume", disk.full),
            ("volume_bytes", "capacity of the file system that holds the data directory", disk.volume_bytes),
            ("volume_free_bytes", "free space on the volume, excluding the reserve", disk.free_bytes),
            ("volume_needed_bytes", "2.5 times the snapshot, plus room for the log and other files", disk.needed_bytes),
        ):
            yield _unlabeled_gauge(name, help_, value)

    def _sizes(self) -> Iterable[Metric]:
        """Yield the size and the limits of the store, and the number of canaries."""
        store = self._services.store
        yield _unlabeled_gauge(
            "secrets_limit",
            "maximum number of secrets, including deleted ones until they are purged",
            store.limits.secrets,
        )
        yield _unlabeled_gauge(
            "stored_secrets", "number of secrets, including deleted ones until they are purged", store.stored_secrets
        )
        help_ = "bytes of encrypted values, field names and grants, including old versions and deleted secrets"
        yield _unlabeled_gauge("stored_bytes", help_, store.stored_bytes)
        yield _unlabeled_gauge(
            "stored_bytes_limit",
            "stored bytes above which writes that add data are rejected",
            store.limits.stored_bytes,
        )
        canaries = store.canaries()
        waves = [canary_views.wave(record.trying) for record in canaries if record.trying is not None]
        running = len(waves)
        by_wave = [((str(wave),), float(waves.count(wave))) for wave in range(1, canary_views.WAVES + 1)]
        yield _gauge("canary_waves", "running canaries by wave: 1 for first pods, 2 for all pods", ("wave",), by_wave)
        yield _gauge(
            "canaries",
            "secrets with a canary that is running or was undone",
            ("state",),
            ((("running",), float(running)), (("undone",), float(len(canaries) - running))),
        )
        paused = sum(1 for record in canaries if record.canary and record.canary.is_paused and not record.deleted)
        yield _unlabeled_gauge("canaries_paused", "running canaries that wait for `safe rollout resume`", paused)
        plans = [record.trying.plan for record in canaries if record.trying is not None and not record.deleted]
        blocked = sum(1 for plan in plans if plan is not None and plan.is_blocked)
        help_ = "running canaries that cannot prove their version, and wait for a user"
        yield _unlabeled_gauge("canaries_blocked", help_, blocked)

    def _rotations(self) -> Metric:
        """Count the generated secrets in each rotation state."""
        counts = dict.fromkeys(("idle", "running", "overdue", "failed"), 0)
        wall_ms = self._services.clock.wall_ms()
        for record in self._services.store.generated():
            if (rotation := record.rotation) is not None and not record.deleted:
                if rotation.failure:
                    counts["failed"] += 1
                elif record.is_rotation_overdue(wall_ms):
                    counts["overdue"] += 1
                else:
                    counts["running" if rotation.step else "idle"] += 1
        help_ = "secrets with generated fields, by rotation state"
        return _gauge("rotations", help_, ("state",), (((state,), float(count)) for state, count in counts.items()))

    def _logins_at_risk(self) -> Metric:
        logins = self._services.logins
        help_ = "on the leader, secrets whose rotation will break a login"
        return _unlabeled_gauge("logins_at_risk", help_, len(logins.at_risk) if logins else 0)

    def _appliers_failing(self) -> Metric:
        records = (record for record in self._services.store.with_applier() if not record.deleted)
        help_ = "secrets whose applier is connected to this node, and fails its check"
        failing = sum(map(self._services.sidecars.has_failing_applier, records))
        return _unlabeled_gauge("appliers_failing", help_, failing)

    def _expiries(self) -> Metric:
        """Count the secrets with a certificate or a validity window that is expiring or has expired."""
        wall_ms = self._services.clock.wall_ms()
        counts = {(kind, state): 0.0 for kind in ("certificate", "window") for state in ("expiring", "expired")}
        for _, due in self._services.expiries.due(wall_ms):
            # An item without a field name is the validity window. The set counts each secret once per label pair.
            for labels in {("certificate" if item.field else "window", expiry.state(item, wall_ms)) for item in due}:
                counts[labels] += 1
        help_ = "secrets with a certificate or a validity window that ends soon or has ended"
        return _gauge("expiries", help_, ("kind", "state"), counts.items())

    def _namespaces(self) -> Iterable[Metric]:
        """Yield the usage and the limits of the largest and the fullest namespaces."""
        store = self._services.store
        labels = ("secret_namespace", "resource")
        shown = quotas.notable(store.quotas, store.usage)
        used = [((namespace, resource), float(used)) for namespace, resource, used, _ in shown]
        limits = [((namespace, resource), float(limit)) for namespace, resource, _, limit in shown if limit is not None]
        yield _gauge("namespace_used", "secrets or bytes used by the largest and the fullest namespaces", labels, used)
        yield _gauge("namespace_limit", "limits of the largest and the fullest namespaces", labels, limits)

    def _latencies(self) -> Iterable[Metric]:
        """Yield the histograms of write, disk sync and delivery latency."""
        raft = self._services.raft
        for name, help_, histogram in (
            ("write_seconds", "time from a write request on this node to its response", raft.write_seconds),
            ("sync_seconds", "time to sync a batch of log entries to this node's disk", raft.sync_seconds),
            (
                "delivery_seconds",
                "time from a change until a sidecar reports that it is in the pod's files",
                self._services.sidecars.lag,
            ),
        ):
            buckets = histogram.cumulative()
            yield HistogramMetricFamily(f"raftsafe_{name}", help_, buckets=buckets, sum_value=histogram.total)

    def _timestamps(self) -> Iterable[Metric]:
        """Yield when the newest verified backup was taken, when certificates expire, and when keys were created."""
        backup = verified_backup.newest(self._services)
        help_ = "time at which the newest verified backup was taken, 0 if there is none"
        yield _unlabeled_gauge("backup_made_timestamp_seconds", help_, backup.made_ms / 1000 if backup else 0)
        yield _unlabeled_gauge("backup_bytes", "size of the newest verified backup", backup.bytes if backup else 0)
        authorities = dict(_read_authorities(self._services.settings.identity_dir))
        node_expires_at = self._services.renewed_ms() / 1000 + LEAF_LIFETIME.total_seconds()
        expires_at = {
            "node": node_expires_at,
            **{name: certificate.not_valid_after_utc.timestamp() for name, certificate in authorities.items()},
        }
        yield _gauge(
            "certificate_expires_timestamp_seconds",
            "when a certificate expires",
            ("certificate",),
            (((name,), end) for name, end in expires_at.items()),
        )
        created_at = {ring.kind: ring.made_ms / 1000 for ring in self._services.keys.view() if ring.made_ms}
        if (recovery := self._services.store.get(RECOVERY_KEY)) is not None and not recovery.deleted:
            created_at["recovery"] = recovery.written_ms / 1000
        yield _gauge(
            "key_made_timestamp_seconds",
            "when the active key was created",
            ("key",),
            (((name,), timestamp) for name, timestamp in created_at.items()),
        )

    def _kms(self) -> Iterable[Metric]:
        if kms := self._services.kms_view():
            yield _unlabeled_gauge("kms_enabled", "whether the identity is stored encrypted by a KMS", kms.enabled)
            yield _unlabeled_gauge("kms_healthy", "whether the plugin works and decrypts the identity", not kms.trouble)

    def _restart_trouble(self) -> Metric:
        """Return whether the store could not start again. safe-control reports on the volumes, as on the zones."""
        path = self._services.settings.volume_report_file
        lacks_volumes = path is not None and os.path.exists(path)
        help_ = "whether new pods would not get this node's keys, or the volumes of a majority"
        return _unlabeled_gauge("restart_trouble", help_, lacks_volumes or bool(self._services.restart_trouble()))

    def _token_watch(self) -> Metric:
        current = self._services.token_watch()
        help_ = "state of the watches of pods and service accounts that replace periodic token reviews"
        return _gauge("token_watch", help_, ("state",), (((state,), float(state is current)) for state in WatchState))

    def _delivery(self) -> Iterable[Metric]:
        """Yield the statistics of the delivery listener."""
        stats = self._services.sidecars.stats()
        # Names with a space are rejections, which _audit_metrics exports for both listeners.
        counted = (
            ((name,), float(count)) for name, count in stats.items() if name not in DELIVERY_GAUGES and " " not in name
        )
        yield _gauge(
            "delivery_now",
            "open connections, subscribed sidecars, pending TLS handshakes, and secrets that cannot be decrypted",
            ("what",),
            (((name,), float(stats[name])) for name in DELIVERY_GAUGES if name in stats),
        )
        yield _counter("delivery_events", "events on the delivery listener since startup", ("event",), counted)


def _audit_metrics() -> Iterable[Metric]:
    """Yield the number of rejections, and the state of each audit destination."""
    refusals = (((event, code), float(n)) for (event, code), n in audit_log.refusals().items())
    yield _counter(
        "refusals", "rejected requests and connections, by event and stable code", ("event", "code"), refusals
    )
    stats_by_destination = audit_log.sink_stats()

    def samples(statistic: str) -> Samples:
        return (((name,), float(stats[statistic])) for name, stats in stats_by_destination.items())

    yield _counter("audit_lines", "lines in the audit chain", ("to",), samples("lines"))
    yield _counter("audit_dropped", "audit lines dropped because the queue was full", ("to",), samples("dropped"))
    yield _gauge(
        "audit_queued_characters", "characters waiting to be written to the audit log", ("to",), samples("queued")
    )
    yield _gauge("audit_stuck", "whether writing the audit log is stuck", ("to",), samples("stuck"))


def _read_authorities(folder: Path) -> Iterable[tuple[str, x509.Certificate]]:
    """Yield the name and the current certificate of each CA: "peer-ca" for nodes, and "server-ca" for clients."""
    for name in AUTHORITIES:
        with contextlib.suppress(OSError, ValueError):  # the node started with them, so they are being replaced
            yield name, x509.load_pem_x509_certificates((folder / f"{name}.crt").read_bytes())[0]


def _unlabeled_gauge(name: str, help_: str, value: float) -> Metric:
    return GaugeMetricFamily(f"raftsafe_{name}", help_, value=float(value))


def _gauge(name: str, help_: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    family = GaugeMetricFamily(f"raftsafe_{name}", help_, labels=labels)
    for values, value in samples:
        family.add_metric(values, value)
    return family


def _counter(name: str, help_: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    family = CounterMetricFamily(f"raftsafe_{name}", help_, labels=labels)
    for values, value in samples:
        family.add_metric(values, value)
    return family
