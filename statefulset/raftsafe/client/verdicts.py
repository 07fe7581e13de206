"""Asks the store which secrets a workload receives, and why.

Only the nodes that serve a workload's pods know whether a secret from another namespace fits in their volumes.

A *verdict* says whether the workload gets one secret. Its `pods` counts the workload's pods on the responding node that
request the secret, and `left_out` those of them that have no room for it.
"""

import contextlib
import dataclasses

from msgspec.structs import replace

from raftsafe.client.decoding import amended
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Answer, Client
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Explained, Verdict
from raftsafe.model.api.queries import ExplainQuery
from raftsafe.sidecar.wire import reasons


def ask(client: Client, workload: str, query: ExplainQuery) -> Answer[Explained]:
    """Return one node's verdicts, corrected by the other nodes if a secret from another namespace is granted.

    For each granted secret, the verdict with the most pods left out wins, and then the one with the most pods. A
    verdict about a different version is ignored.
    """
    answer = client.get(routes.EXPLAIN, workload, query)
    own_prefix = f"{workload.partition('/')[0]}/"
    has_foreign_grant = any(
        _is_granted(verdict) and not verdict.secret.startswith(own_prefix) for verdict in answer.data.verdicts
    )
    if not has_foreign_grant or len(client.connection.servers) < 2:
        return answer
    best = {verdict.secret: verdict for verdict in answer.data.verdicts}
    with contextlib.suppress(ClientError):
        for result in client.get_each(routes.EXPLAIN, workload, query=replace(query, consistency="local")):
            for verdict in result.data.verdicts if isinstance(result, Answer) else ():
                known = best.get(verdict.secret)
                if known and _is_granted(known) and (verdict.left_out, verdict.pods) > (known.left_out, known.pods):
                    best[verdict.secret] = verdict if verdict.version == known.version else known
    merged = tuple(best.values())
    if merged == answer.data.verdicts:
        return answer
    return dataclasses.replace(answer, data=amended(answer.data, verdicts=merged))


def _is_granted(verdict: Verdict) -> bool:
    """Return whether a grant gives the workload the secret, even if its pods have no room for it."""
    return verdict.allowed or verdict.code == reasons.LEFT_OUT
