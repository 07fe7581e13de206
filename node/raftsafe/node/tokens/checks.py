"""Assembles a node's authentication and authorization from its settings.

An accepted workload token is cached for up to 45 s, or for as long as the watches show its pod. The signing keys are
fetched every five minutes. While the API server is down, they are used for SAFE_REVIEW_GRACE, and for at least 15
minutes.

Only the API server verifies the tokens of an identity provider, so their users get `unavailable` while that provider is
down.
"""

from collections.abc import Callable

from raftsafe.model.errors import Rejected
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.settings import Settings
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.authorizer import Authorizer
from raftsafe.node.tokens.binding_watch import BindingWatch
from raftsafe.node.tokens.keys import REFRESH_INTERVAL_SECONDS, KeySet
from raftsafe.node.tokens.revocations import Revocations
from raftsafe.node.tokens.verify import Issuers, Verifier, Workload, issuer_rejection
from raftsafe.sidecar.wire import reasons


class TokenChecks:
    """Authenticates sidecars (`workload`, `revoked`) and admin callers (`authorizer`).

    Other parts of the node share its `kube_api` client. Call `start` first, and `close` at the end.
    """

    def __init__(self, settings: Settings, clock: Clock) -> None:
        # The maximum age of the issuer's keys spans at least three refreshes, so that keys in use never reach it.
        max_key_age = max(settings.review_grace, 3 * REFRESH_INTERVAL_SECONDS)
        self._keys = KeySet(settings.api_server, settings.api_ca, settings.api_token, clock, max_age=max_key_age)
        """The public keys that tokens are signed with."""
        self._issuers = Issuers(settings.issuers, settings.api_token, clock)
        """The token issuers that are trusted without asking the API server."""
        self.kube_api = KubeApi(settings.api_server, settings.api_ca, settings.api_token)
        self.watch = BindingWatch(KubeApi(settings.api_server, settings.api_ca, settings.api_token), clock)
        """Shows which pods and service accounts exist."""
        # Sidecars and users have separate queues, so that a burst of one kind does not delay the other.
        self.revocations = Revocations(
            self.kube_api.review,
            ApiQueue("workload token reviews", clock, rate=100, max_concurrent=8, max_waiting=64, batch_seconds=0.08),
            settings.audience,
            clock,
            settings.review_grace,
            self.watch.presence,
        )
        self.watch.report_to(self.revocations.unwatch_objects)
        self.revoked = self.revocations.revoked
        """Takes a token, namespace and service account, and returns whether an open stream must end."""
        self.authorizer = Authorizer(
            self.kube_api,
            ApiQueue("user token and access reviews", clock, rate=50, max_concurrent=8, max_waiting=128),
            Verifier(self._keys, self._issuers, settings.admin_audience, clock),
            clock,
            audience=settings.admin_audience,
        )
        self._workloads = Verifier(self._keys, self._issuers, settings.audience, clock)
        """Verifies the tokens of sidecars offline."""
        self._require_pod = settings.require_pod_tokens

    async def workload(self, token: str) -> Workload:
        """Return the workload that a sidecar's token belongs to. Raises Rejected or Retry.

        The token is verified offline, and then checked for revocation as far as the API server responds in time. A
        token from an issuer that is not trusted yet always needs the API server's confirmation.
        """
        workload = await self._workloads.verify(token)
        if self._require_pod and workload.pod is None:
            raise Rejected(
                f"this token of {workload.namespace}/{workload.serviceaccount} is not bound to a pod",
                code=reasons.TOKEN_UNBOUND,
                hint="use a token from a projected volume of the pod",
            )
        if self._issuers.is_trusted(workload.issuer):
            await self.revocations.admit(token, workload)
        elif await self.revocations.confirmed(token, workload):
            self._issuers.mark_confirmed(workload.issuer)
        else:
            raise issuer_rejection()
        return workload

    async def start(self, count_streams: Callable[[], int]) -> None:
        """Start fetching the issuer's keys, and watching once `count_streams()` makes that worthwhile.

        Raises Fatal if the CA file cannot be read.
        """
        await self._keys.start()
        self.watch.start(count_streams)

    async def close(self) -> None:
        await self.watch.stop()
        await self._keys.stop()
        await self.kube_api.close()
