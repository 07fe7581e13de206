"""`safe-control run`: webhook and controller in one process.

Every replica serves the webhook and watches for unreachable members; the one that holds the Lease also runs the
controller. A failed task or an unreachable API server does not take the webhook down.
"""

import asyncio
import contextlib
import functools
import logging
import os
import resource
import signal
import threading
import time
from collections.abc import Mapping
from typing import Final

import uvloop

from raftsafe.client.connection import Connection
from raftsafe.control.controller.api_access import ApiAccess
from raftsafe.control.controller.bundle_creator import BundleCreator
from raftsafe.control.controller.loop import Loop
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.quorum import unreachable
from raftsafe.control.controller.quorum.disruptions import DisruptionCheck
from raftsafe.control.controller.replacement import read
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.settings import Settings, SettingsError, load
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.tasks import PeriodicTask, Tasks
from raftsafe.control.controller.webhook import Webhooks
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving.certificate import CHECK_INTERVAL_SECONDS, Certificate
from raftsafe.control.injector.serving.changes import ChangeFinder
from raftsafe.control.injector.serving.execs import PrefixFinder
from raftsafe.control.injector.serving.policies import PolicyReader
from raftsafe.control.injector.serving.server import WebhookServer
from raftsafe.install.installation import IDENTITY, is_release_sidecar, pod_admin_url
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.errors import describe_unexpected
from raftsafe.model.kube import kube_paths
from raftsafe.runtime import unhandled

log = logging.getLogger("safe-control")

DONE: Final = 0
REFUSED: Final = 70  # EX_SOFTWARE: an operator must act
STORE_TIMEOUT_SECONDS: Final = 10.0
"""How long one request to the store may take, including a change of its leader."""
CERTIFICATE_RETRY_SECONDS: Final = 2.0
_CLOCK_CHECK_SECONDS: Final = 1.0
"""How soon a jump of the wall clock is noticed, as when a suspended machine wakes up."""
_EXPIRED_PATIENCE_SECONDS: Final = 300.0
"""How long a replica tries to replace an expired certificate before it exits: ten attempts that time out."""


def run(environ: Mapping[str, str] = os.environ) -> int:
    """Run safe-control until it receives SIGTERM or SIGINT, and return the exit code."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # the webhook's key passes through this process
    try:
        settings = load(environ)
        uvloop.run(_serve(settings, environ))
    except (SettingsError, ForbiddenError, OSError) as error:
        log.error("%s", error)
        return REFUSED
    return DONE


def is_custom_image(image: str) -> bool:
    """Return whether the name of a sidecar image differs from this release's, in any registry."""
    return not is_release_sidecar(image)


async def _serve(settings: Settings, environ: Mapping[str, str]) -> None:
    """Start the webhook, the controller and their background tasks, and stop them on a signal or if the loop ends."""
    asyncio.get_running_loop().set_exception_handler(unhandled.log_loop_error)
    endpoint = in_cluster(settings.account, environ)
    endpoint.warn = functools.lru_cache(1000)(log.warning)  # each warning once
    api = Api(endpoint)
    stop = asyncio.Event()
    stop_threads = threading.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop.set)
    certificate = Certificate(api, settings.namespace, [settings.service, f"{settings.service}.cluster.local"])
    injector = InjectorSettings(
        settings.image,
        settings.nodes,
        pull_policy=settings.pull_policy,
        pull_secrets=settings.pull_secrets,
        vault_json=settings.vault_json,
        custom_image=is_custom_image(settings.image),
    )
    connection = Connection(tuple(settings.server.split(",")), settings.ca_file, settings.token_file)
    pod_ips = functools.partial(read_pod_ips, api, settings)
    # Shared with watch_members, which keeps its CA up to date. Store.statuses opens its own connections.
    member_store = Store(connection, settings.each_server, unreachable.STORE_TIMEOUT_SECONDS, pod_ips)
    disruptions = DisruptionCheck(api, member_store, settings.namespace)
    authority = functools.partial(_read_store_ca, api, settings)
    bundles = BundleCreator(api, authority, settings.namespace)
    access = ApiAccess()
    webhook = WebhookServer(
        injector,
        settings.namespace,
        lambda: _is_valid(certificate) and not access.stands_by,
        PolicyReader(api),
        disruptions.obstacles,
        bundles,
        lambda: access.trouble,
        ChangeFinder(api.get, lambda name: member_store.get(routes.HISTORY, name)),
        PrefixFinder(api),
    )
    await webhook.start(settings.port, certificate.context)
    log.info("webhook on port %d for %s", webhook.port, settings.service)
    with Store(connection, settings.each_server, STORE_TIMEOUT_SECONDS, pod_ips) as store:
        secrets = SecretReconciler(api, store, namespace=settings.namespace)
        webhooks = Webhooks(api, settings.namespace)
        # `webhooks` also serves as the set of namespaces that this store serves.
        events = PodEvents(api, store, settings.namespace, webhooks)
        restarts = Restarts(api, store, webhooks)
        parts = secrets, events, store, certificate, webhooks, restarts
        tasks = Tasks(
            api, *parts, settings.namespace, authority, replace_after=settings.replace_after, disruptions=disruptions
        )
        renewing = asyncio.create_task(renew(certificate, tasks, access))
        asking = asyncio.create_task(access.watch_others(*settings.replicas)) if settings.replicas else None
        watch_arguments = (api, member_store, settings.namespace, authority, stop_threads)
        threading.Thread(target=unreachable.watch_members, args=watch_arguments, name="members", daemon=True).start()
        loop = Loop(api, settings.name, settings.namespace, tasks, stop_threads)
        worker = asyncio.create_task(asyncio.to_thread(loop.run))
        await asyncio.wait({asyncio.create_task(stop.wait()), worker, renewing}, return_when=asyncio.FIRST_COMPLETED)
        stop_threads.set()
        tasks.wake()
        await webhook.stop()
        await worker
    if asking is not None:
        asking.cancel()
    if renewing.done():
        renewing.result()
    renewing.cancel()


def _is_valid(certificate: Certificate) -> bool:
    """Return whether the replica has a certificate that the API server can trust."""
    return bool(certificate.authority) and not certificate.has_expired(time.time())


async def renew(certificate: Certificate, tasks: Tasks, access: ApiAccess | None = None) -> None:
    """Issue the webhook's certificate at once, then a few times a day and whenever its CA changes.

    The server is already listening, and handshakes and probes fail until it has a certificate. If the API server is
    unavailable, an untrusted placeholder is loaded so that the probes succeed. Each check reads a Secret, so `access`
    learns from it whether the API server accepts this replica.

    Raises OSError if an expired certificate cannot be replaced for minutes, so that the container is restarted. The API
    server cannot cause that, because a renewal does not need it.
    """
    unexpired_at = time.monotonic()
    access = access or ApiAccess()
    while True:
        try:
            if await asyncio.to_thread(certificate.refresh, time.time()):
                log.info("certificate renewed")
                # This replica is ready now, and pods are denied until the API server has the CA.
                tasks.add(PeriodicTask.WEBHOOK)
            access.record(None, time.monotonic())
        except (UnavailableError, ForbiddenError) as error:
            log.warning("certificate: %s", error)
            access.record(error, time.monotonic())
            with contextlib.suppress(UnavailableError):
                await asyncio.to_thread(certificate.load_placeholder)
        except Exception as error:  # a damaged Secret, for example, must not end the renewals
            log.error("certificate: internal error: %s", describe_unexpected(error))
        if not certificate.has_expired(time.time()):
            unexpired_at = time.monotonic()
        elif time.monotonic() - unexpired_at > _EXPIRED_PATIENCE_SECONDS:
            raise OSError("the webhook's certificate has expired and cannot be renewed, so this replica restarts")
        await _wait_for_next_check(certificate)


async def _wait_for_next_check(certificate: Certificate) -> None:
    """Sleep until the Secret must be read again, or until the certificate becomes due."""
    if not certificate.authority or certificate.is_due(time.time()):
        await asyncio.sleep(CERTIFICATE_RETRY_SECONDS)
        return
    deadline = time.monotonic() + CHECK_INTERVAL_SECONDS
    while (left := deadline - time.monotonic()) > 0:
        await asyncio.sleep(min(left, _CLOCK_CHECK_SECONDS))
        if certificate.is_due(time.time()):
            return


def read_pod_ips(api: Api, settings: Settings) -> dict[str, str]:
    """Return the IP address of each store node by name, or none if SAFE_SERVER_TEMPLATE names other addresses."""
    if settings.each_server != pod_admin_url("{name}", settings.namespace):
        return {}
    pods = read.pods(api, settings.namespace)
    return {name: address for name, pod in pods.items() if (address := (pod.get("status") or {}).get("podIP"))}


def _read_store_ca(api: Api, settings: Settings) -> str:
    """Return the CA with which sidecars verify the store nodes. Raises UnavailableError if there is none.

    If the ConfigMap cannot be read or has no CA, use its mounted copy, which may be two minutes old. The result is
    never empty, because it replaces the CA bundle of every namespace.
    """
    path = kube_paths.CONFIG_MAPS.one(settings.namespace, IDENTITY)
    with contextlib.suppress(UnavailableError, ForbiddenError):
        config_map = api.get(path) or {}
        if certificate := (config_map.get("data") or {}).get("ca.crt"):
            return str(certificate)
    try:
        mounted = settings.ca_file.read_text("ascii")
    except (OSError, ValueError) as error:
        raise UnavailableError(f"{settings.ca_file} cannot be read: {type(error).__name__}") from None
    if not mounted:
        raise UnavailableError(f"{settings.ca_file} is empty")
    return mounted
