"""Explains failed attempts to reach the store, and builds the error for a call that no server completed.

retries.py defines the kinds of `Failure`. A `Stop` has each server's last one, and is `unsure` if a change may have
been applied.
"""

import ssl

from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError, UnknownOutcomeError
from raftsafe.client.retries import Failure, Kind, Stop
from raftsafe.kube.transport.stream import NoRouteError
from raftsafe.model.api import routes

FORWARD_HINT = "port-forwarding needs pods/portforward: get and create, which the ClusterRole raftsafe-connect gives"
PODS_HINT = "are the store's pods and their Kubernetes nodes running? `safe doctor` checks both"
NO_ANSWER_HINT = "a node accepted the connection, so the store may be overloaded or have no quorum; run `safe doctor`"
NO_NODE_HINT = "check the store's pods: without a quorum none is ready, and a Service reaches none. Or check the URL"


def failure_of(error: OSError, server: str, *, connected: bool, forwarded: bool = False) -> Failure:
    """Classify a network error as a Failure. The message never includes any part of the request.

    `connected` means that the request may have reached the store. `forwarded` means that it went through an API server,
    so hints must not mention SAFE_SERVER.
    """
    hint = PODS_HINT if forwarded else ""
    if isinstance(error, ssl.SSLCertVerificationError):
        hint = hint or "is SAFE_CA_FILE the CA of this store, and is the host name in SAFE_SERVER one of its names?"
        return Failure("untrusted", server, f"certificate not accepted: {error.verify_message}", hint=hint)
    if isinstance(error, NoRouteError):  # the port-forward failed, and `status` is the API server's HTTP status
        hint = FORWARD_HINT if error.status in (401, 403) else PODS_HINT
        kind: Kind = "lost" if connected else "unreachable"
        return Failure(kind, server, str(error), hint=hint, no_kubelet=error.status >= 500)
    timed_out = isinstance(error, TimeoutError)
    if connected:
        return Failure("lost", server, "timed out" if timed_out else "connection lost", hint=hint)
    why = "no connection in time" if timed_out else (error.strerror or "no connection").lower()
    return Failure("unreachable", server, why, hint=hint, connect_timeout=timed_out and not forwarded)


def unknown_outcome(path: str, why: str, code: str, exit_code: int) -> ClientError:
    """Build the error for a change that was sent to `path` and may or may not have been applied."""
    # The path of a secret is that of the list, then NAMESPACE/NAME, and possibly an action.
    name = "/".join(path.split("/")[3:5]) if path.startswith(f"{routes.LIST_SECRETS.path}/") else ""
    hint = f"`safe get {name}` shows whether it was" if name else "run it again: what is there already is left alone"
    message = f"{why}; the change was sent, and may have been made or be made later"
    return UnknownOutcomeError(message, code=code, exit_code=exit_code, hint=hint)


def unavailable(stop: Stop, change_path: str = "") -> ClientError:
    """Build the error for a call that no server completed.

    It passes on a node's own error if there is one, and otherwise lists each server's failure. `change_path` is the
    request's path if the call was a change.
    """
    best = stop.best()
    if change_path and stop.unsure:
        reasons = "; ".join(f"{failure.server}: {failure.message}" for failure in stop.failures)
        return unknown_outcome(change_path, f"no answer says that it is done ({reasons})", best.code, UNAVAILABLE)
    if best.kind in ("answered", "untimely"):
        exit_code = UNAVAILABLE if best.kind == "answered" else REFUSED
        return ClientError(
            best.message,
            code=best.code,
            exit_code=exit_code,
            hint=best.hint,
            request_id=best.request_id,
            subcode=best.subcode,
        )
    reasons = "; ".join(f"{failure.server}: {failure.message}" for failure in stop.failures)
    hint = best.hint or (NO_ANSWER_HINT if best.kind == "lost" else NO_NODE_HINT)
    return ClientError(f"no node could be reached ({reasons})", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
