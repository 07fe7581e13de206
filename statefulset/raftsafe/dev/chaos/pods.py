"""Run `safe chaos pods`: delete store pods according to the plan, while pods in a temporary namespace write and read.

The run's own pods are one writer, which keeps updating secrets, and several readers, which check their files. Both
report through their logs. The record collects what the run observes, and any entry in its `problems` fails the run.
until(check, seconds) repeats `check` until it returns "", and returns its last result, which describes what is still
missing. It also retries while the API server is unavailable.

Each deletion names the pod's UID, so that a retried request cannot delete its replacement. Recorded times use the
writer's clock.
"""

import functools
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from raftsafe.client import merge, tunnel
from raftsafe.client.connection import ClusterOptions
from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError, Tolerating
from raftsafe.client.http import Client
from raftsafe.dev.chaos import assignments, permissions, resources, target
from raftsafe.dev.chaos.logs import ReaderLog, WriterLog, has_gap, reader_logs, writer_log
from raftsafe.dev.chaos.namespace import RunNamespace, until
from raftsafe.dev.chaos.plan import Kill, LeaderAim, RunSettings
from raftsafe.dev.chaos.resources import WRITER, Workspace
from raftsafe.dev.chaos.schedule import scheduled
from raftsafe.dev.chaos.target import StoreTarget, TargetError
from raftsafe.dev.chaos.verdict import RunRecord, leader_of
from raftsafe.dev.chaos.writer import WRITE_TIMEOUT_SECONDS, versions
from raftsafe.install.installation import IDENTITY, NODE_SELECTOR, STATEFULSET, WEBHOOK
from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.model.api import routes
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.terminal import output
from raftsafe.terminal.signals import shield
from raftsafe.version import DOCS

STORE_READY_TIMEOUT_SECONDS: Final = 30.0
"""Time for all store nodes to be ready before the run starts."""
POD_START_TIMEOUT_SECONDS: Final = 180.0
"""Time for one of the run's pods to be scheduled and to get its secrets."""
RECOVERY_TIMEOUT_SECONDS: Final = 300.0
"""Time for a deleted store node to become ready again, including its grace period of 30 s."""
FORCED_GRACE_PERIOD_SECONDS: Final = 1
"""The grace period with --force. With 0, the API server would remove the pod at once, and the kubelet would use the
longer period in its spec (kubernetes/pkg/kubelet/pod_workers.go).
"""
_STATUS_TIMEOUT_SECONDS: Final = 2.0
API_TIMEOUT_SECONDS: Final = 30.0
"""How long to retry a request while the API server is unavailable."""
DELIVERY_TIMEOUT_SECONDS: Final = 60.0
"""Time for the last writes to reach all pods."""
MAX_DURATION_SECONDS: Final = 2 * 3600.0
"""Kubelets keep 10 MiB of a log by default, which the writer fills in three hours."""
INJECTED: Final = "raftsafe.io/injected"


def find(user: KubeconfigUser, namespace: str) -> StoreTarget:
    """Return the store in `namespace`. Raise ClientError if there is none that a run can use."""
    api = user.api
    where = f"namespace {namespace} of context {user.context}"
    hint = "a cluster admin has this permission"
    with tunnel.as_client_errors(f"the store in {where} cannot be inspected", hint):
        statefulset = api.get(kube_paths.STATEFUL_SETS.one(namespace, STATEFULSET))
        webhook = api.get(kube_paths.MUTATING_WEBHOOKS.named(WEBHOOK))
    try:
        return target.read_target(namespace, statefulset, webhook)
    except TargetError as error:
        hint = "--store-namespace is where the store is installed; `safe doctor` checks it"
        raise ClientError(str(error), code="not_found", exit_code=REFUSED, hint=hint) from None


def require_permissions(user: KubeconfigUser, store: str, workspace: str) -> None:
    """Raise ClientError with every permission that the user lacks. `store` and `workspace` are namespaces."""
    missing = []
    hint = "the API server must support SelfSubjectAccessReviews"
    with tunnel.as_client_errors("your permissions cannot be checked", hint):
        for line, review in permissions.reviews(store, workspace):
            answer = user.api.create(permissions.REVIEWS, review)
            if not ((answer or {}).get("status") or {}).get("allowed"):
                missing.append(line)
    if missing:
        hint = "run it as a cluster admin, or ask one for these permissions"
        raise ClientError(f"you may not {'; '.join(missing)}", code="forbidden", exit_code=REFUSED, hint=hint)


class ClusterRun:
    """One run in a cluster. `path` is that of the kubeconfig. `settings.nodes` must match `store.nodes`."""

    def __init__(
        self,
        user: KubeconfigUser,
        path: str,
        settings: RunSettings,
        store: StoreTarget,
        workspace: Workspace,
        progress: Callable[[str], None],
    ) -> None:
        self._api = user.api
        self._settings = settings
        self._store = store
        self._workspace = workspace
        self._progress = progress
        self._path = path
        self._as_writer = ClusterOptions(user.context, store.namespace, f"{workspace.namespace}/{WRITER}", True)
        """The options for connecting to the store as the writer's service account."""
        self._as_user = ClusterOptions(user.context, store.namespace, explicit=True)
        self._may_see_leader = False
        self._aim = LeaderAim()
        self._namespace = RunNamespace(user.api, workspace)
        self._pods = kube_paths.PODS.within(store.namespace)
        """The API path of the store's pods."""
        self._nodes_seen: dict[str, tuple[str, int]] = {}
        """The UID and restart count of each store pod, when it was last listed."""
        self._clock_offset: float | None = None
        """The seconds by which our clock is ahead of the writer's, or None until the writer has logged a line."""
        self._writer_log = WriterLog()
        """The most complete log of the writer that was read while it stopped."""
        self._writing = False
        """Whether the writer may have started, so that there may be pods and secrets to remove."""
        self._record = RunRecord(settings.seed, 0.0, quorum=settings.minority)

    def run(self) -> RunRecord:
        """Set up, delete pods by the plan, collect the results, and always clean up. Raise ClientError."""
        kills = self._settings.kills()
        self._record.planned = len(kills)
        left: list[str] = []
        try:
            self._may_see_leader = self._api.allowed("SelfSubjectAccessReview", permissions.SEE_LEADER)
            self._set_up()
            self._record.began = self._now()
            for kill in scheduled(kills, self._settings.duration):
                if not (self._own_pods_are_running() and self._kill(kill)):
                    break
            self._record.ended = self._now()
            self._collect()
        except ForbiddenError as error:
            raise ClientError(str(error), code="forbidden", exit_code=REFUSED) from None
        except UnavailableError as error:
            raise ClientError(str(error), code="unavailable", exit_code=UNAVAILABLE) from None
        finally:
            with shield():  # a second Ctrl-C must not leave pods running; the cleanup has timeouts
                left += self._clean_up()
        self._record.problems += [f"left behind: {leftover}" for leftover in left]
        return self._record

    # -- setup -------------------------------------------------------------------------------------------------------

    def _set_up(self) -> None:
        """Create the namespace, the writer and the readers, and wait until every reader has its secrets."""
        self._require("the store is not fully available", self._not_ready, STORE_READY_TIMEOUT_SECONDS)
        if missing := until(self._watch_nodes, API_TIMEOUT_SECONDS):
            raise _failed(missing)
        published = self._api.get(kube_paths.CONFIG_MAPS.one(self._store.namespace, IDENTITY))
        authority = ((published or {}).get("data") or {}).get("ca.crt")
        if not authority:
            raise _failed(f"the store has not published its certificate ({IDENTITY})")
        self._progress(f"creating namespace {self._workspace.namespace}")
        self._namespace.make(authority)
        self._writing = True
        self._namespace.start(resources.writer(self._workspace, self._store))
        self._require("the writer cannot put the secrets", self._check_writer_started, POD_START_TIMEOUT_SECONDS)
        for name in self._workspace.readers:
            pod = self._namespace.start(resources.reader(self._workspace, self._store, name))
            if INJECTED not in (pod["metadata"].get("labels") or {}):
                raise _failed(f"pod {name} was created without a sidecar: the webhook does not cover this namespace")
        self._require("the readers do not see the secrets", self._check_readers_started, POD_START_TIMEOUT_SECONDS)
        self._progress(
            f"{output.counted(len(self._workspace.readers), 'pod is', 'pods are')} reading, and one is writing"
        )

    def _require(self, what: str, check: Callable[[], str], seconds: float) -> None:
        """Wait until `check` returns "", and raise ClientError after `seconds`."""
        if missing := until(check, seconds):
            raise _failed(f"{what} after {seconds:g} s: {missing}")

    def _check_writer_started(self) -> str:
        """Describe why the writer has not written every secret yet, or return "". Raise if its pod terminated."""
        log = writer_log(self._namespace.lines(WRITER))
        self._update_clock_offset(log.last_at)
        if log.ready:
            return ""
        pod = self._namespace.pods().get(WRITER)
        if pod is None:
            return f"pod {WRITER} is gone"
        if reason := self._namespace.termination_reason(WRITER, pod):
            raise _ended_at_start(reason)
        return log.failed[-1][1] if log.failed else pod_status.problem(pod) or "it has logged nothing"

    def _check_readers_started(self) -> str:
        """Describe the first reader that lacks a secret, or return "". Raise if its pod terminated."""
        self._update_clock_offset(writer_log(self._namespace.lines(WRITER)).last_at)
        pods = self._namespace.pods()
        for name in self._workspace.readers:
            seen = reader_logs(self._namespace.lines(name)).get(name, ReaderLog()).seen
            if all(seen.get(secret.name) for secret in assignments.secrets_of_pod(self._workspace.namespace, name)):
                continue
            if name not in pods:
                return f"pod {name} is gone"
            if reason := self._namespace.termination_reason(name, pods[name]):
                raise _ended_at_start(reason)
            return f"{name}: {pod_status.problem(pods[name]) or 'its sidecar has not received all of its files'}"
        return ""

    def _update_clock_offset(self, last_at: float) -> None:
        """Estimate how far our clock is ahead of the writer's. `last_at` is the time in the writer's last log line, or
        0 if there is none. The age of that line makes every estimate too large, so the smallest one is kept.
        """
        if last_at:
            offset = time.time() - last_at
            self._clock_offset = offset if self._clock_offset is None else min(self._clock_offset, offset)

    def _now(self) -> float:
        """Return the current time on the writer's clock."""
        return time.time() - (self._clock_offset or 0.0)

    # -- deleting ----------------------------------------------------------------------------------------------------

    def _nodes(self) -> dict[str, MutableDocument]:
        """Return the store's pods by name."""
        return {pod["metadata"]["name"]: pod for pod in self._api.items(self._pods, labelSelector=NODE_SELECTOR)}

    def _not_ready(self, gone: tuple[str, ...] = ()) -> str:
        """Describe the store pods that are not ready, or return "". Pods with a UID in `gone` do not count as ready."""
        names = target.waiting(self._store.nodes, self._nodes().values(), gone)
        return f"{', '.join(names)} not ready" if names else ""

    def _watch_nodes(self) -> str:
        """Record as problems any replacements and restarts that this run did not cause. Return "" for until()."""
        for name, pod in self._nodes().items():
            current = (pod_status.uid(pod), pod_status.restarts(pod).get(target.NODE, 0))
            before = self._nodes_seen.setdefault(name, current)
            # Another UID means a new pod. A higher count means that its container was restarted.
            if before[0] != current[0]:
                self._record.problems.append(f"{name} was replaced by another client")
            elif before[1] < current[1]:
                reason = pod_status.problem(pod) or "see its log"
                self._record.problems.append(f"{name} restarted unexpectedly: {reason}")
            self._nodes_seen[name] = current
        return ""

    def _own_pods_are_running(self) -> bool:
        """Return whether the writer and the readers are still running, and record the problems if not."""
        problems: list[str] = []

        def check() -> str:
            problems[:] = self._problems_of_own_pods()
            return ""

        until(check, API_TIMEOUT_SECONDS)
        self._record.problems += problems
        return not problems

    def _problems_of_own_pods(self) -> list[str]:
        """Describe each writer or reader pod that is gone, has terminated, or has had a container restarted."""
        pods = self._namespace.pods()
        problems = []
        for name in (WRITER, *self._workspace.readers):
            if name not in pods:
                problems.append(f"pod {name} is gone")
                continue
            if reason := self._namespace.termination_reason(name, pods[name]):
                problems.append(reason)
            problems += [
                f"{name}: {container} was restarted"
                for container, times in pod_status.restarts(pods[name]).items()
                if times
            ]
        return problems

    def _kill(self, planned: Kill) -> bool:
        """Delete the pods of one round, and return whether all store nodes became ready again."""
        if missing := until(self._watch_nodes, API_TIMEOUT_SECONDS):
            self._record.problems.append(f"the pods cannot be inspected: {missing}")
            return False
        statuses = self._statuses()
        kill = self._aim.adapt(planned, leader_of(statuses))
        uids = {name: uid for name, (uid, _) in self._nodes_seen.items() if name in kill.pods}
        self._progress(f"deleting {', '.join(kill.pods)}{' by force' if self._settings.force else ''}")
        self._record.note_leader(statuses, kill.pods)
        self._record.kills.append((self._now(), kill.pods))
        grace = FORCED_GRACE_PERIOD_SECONDS if self._settings.force else None
        for name, uid in uids.items():
            if missing := until(functools.partial(self._delete, name, grace, uid), API_TIMEOUT_SECONDS):
                self._record.problems.append(f"{name} cannot be deleted: {missing}")
            self._nodes_seen.pop(name)  # so that _watch_nodes() does not report its replacement as a problem
        began = time.monotonic()
        gone = tuple(uids.values())
        if missing := until(lambda: self._not_ready(gone), RECOVERY_TIMEOUT_SECONDS):
            self._record.problems.append(
                f"{missing} {RECOVERY_TIMEOUT_SECONDS:g} s after {', '.join(kill.pods)} was deleted"
            )
            return False
        self._progress(f"all are ready again after {time.monotonic() - began:.1f} s")
        return True

    def _delete(self, name: str, grace: int | None, uid: str) -> str:
        """Delete a store pod. Return "" for until()."""
        self._api.delete(kube_paths.below(self._pods, name), grace, uid)
        return ""

    # -- results -----------------------------------------------------------------------------------------------------

    def _collect(self) -> None:
        """Stop the writer, wait for the readers, and add their logs and the store's final versions to the record."""
        record = self._record
        self._own_pods_are_running()
        if missing := until(self._watch_nodes, API_TIMEOUT_SECONDS):
            record.problems.append(f"the pods cannot be inspected: {missing}")
        self._progress("waiting for the last write to arrive")
        missing = until(self._end_writer, resources.WRITER_GRACE_PERIOD_SECONDS)
        if not self._writer_log.ended:
            record.problems.append(f"the writer's final log lines did not arrive {missing}".strip())
        log = self._writer_log
        record.acks = log.acks
        record.tried = log.tried
        # Each failure starts with its time. Those during the setup do not count.
        record.failed = [failure for failure in log.failed if failure[0] >= record.began]
        if log.problem:
            record.problems.append(f"a writer exited: {log.problem}")
        # The result is not needed: the verdict reports anything that is still missing as a lost write.
        until(self._late_readers, DELIVERY_TIMEOUT_SECONDS)
        try:
            with self._client() as client:
                record.final = dict(versions(client, record.tried))
        except ClientError as error:
            record.problems.append(f"the store's versions cannot be read: {error.message}")

    def _end_writer(self) -> str:
        """Delete the writer's pod and read its log. Return "" once its last line was read, or the pod is gone."""
        pod = self._namespace.pods().get(WRITER)
        lines = self._namespace.lines(WRITER)
        log = writer_log(lines)
        # The log disappears with the pod, so keep the most complete one that was read.
        if len(log.acks) >= len(self._writer_log.acks):
            self._writer_log = log
        if self._writer_log.ended:
            if has_gap(lines):
                self._record.problems.append("lines of the writer's log are missing")
            return ""
        if pod is None or pod_status.ended(pod):
            return ""  # nothing more will come
        if not pod["metadata"].get("deletionTimestamp"):
            self._api.delete(kube_paths.PODS.one(self._workspace.namespace, WRITER), None, pod_status.uid(pod))
        return "it is still writing"

    def _late_readers(self) -> str:
        """Update the readers' logs in the record, and return the names of the pods that lack the last writes."""
        newest = {ack.secret: ack.number for ack in self._record.acks}
        late = []
        gaps = []
        for name in self._workspace.readers:
            lines = self._namespace.lines(name)
            self._record.readers |= reader_logs(lines)
            if name not in self._record.readers or not self._record.readers[name].has(newest):
                late.append(name)
            if has_gap(lines):
                gaps.append(f"lines of the log of {name} are missing")
        # until() repeats this method while a pod is late, so record the gaps only in the final call.
        if not late:
            self._record.problems += gaps
        return ", ".join(late)

    def _statuses(self) -> list[Status]:
        """Ask the store nodes as the user, because the writer has rights only in its namespace."""
        if not self._may_see_leader:
            self._progress("the leader is unknown: you may not get safeclusters.raftsafe.io")
            return []
        try:
            with Client(tunnel.connect(self._path, self._as_user), _STATUS_TIMEOUT_SECONDS) as client:
                answers, _ = merge.split(client.get_each(routes.STATUS))
        except ClientError as error:
            self._progress(f"the leader is unknown: {error.message}")
            return []
        return [answer.data for answer in answers]

    @contextmanager
    def _client(self) -> Iterator[Client]:
        """Connect to the store through the API server, as the writer's service account. Raise ClientError."""
        connection = tunnel.connect(self._path, self._as_writer)
        output.note(connection.notice)
        with Client(connection, WRITE_TIMEOUT_SECONDS) as client:
            yield client

    def _clean_up(self) -> list[str]:
        """Remove the run's pods, secrets and namespace. Return a description of each leftover."""
        leftovers: list[str] = []
        if self._writing:
            self._progress("removing the created objects")
            if left := self._namespace.end_pods():
                leftovers.append(f"pods of {self._workspace.namespace}: {left}")
            leftovers += self._purge()
        if left := self._namespace.clean():
            leftovers.append(left)
        for line in leftovers:
            self._progress(f"left behind: {line}")
        return leftovers

    def _purge(self) -> list[str]:
        """Purge the run's secrets. Return a line with the command for each that remains."""
        left = list(self._workspace.secrets)
        try:
            with self._client() as client:
                while left:
                    with Tolerating("not_found"):
                        client.send(routes.PURGE, left[0])
                    left.pop(0)
        except ClientError as error:
            return [f"secret {name}: safe purge {name} ({error.message})" for name in left]
        return []


def _failed(message: str) -> ClientError:
    return ClientError(message, code="not_ready", exit_code=REFUSED, hint="`safe doctor` checks the installation")


def _ended_at_start(reason: str) -> ClientError:
    """Build the error for one of the run's pods that has terminated during the setup."""
    if "No module named 'raftsafe" not in reason:
        return _failed(reason)
    message = "the store's image is of an earlier release, and lacks the programs that this `safe` runs in it"
    hint = f"upgrade the store ({DOCS}/upgrading.md), or use the `safe` of the store's release"
    return ClientError(message, code="not_ready", exit_code=REFUSED, hint=hint)
