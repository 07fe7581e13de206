"""What the controller and `safe` report about pods that get secrets from other namespaces."""

from types import SimpleNamespace

from raftsafe.client import verdicts
from raftsafe.client.http import Answer
from raftsafe.control.controller.restarting import plan as restart_plan
from raftsafe.model.api.answers import Explained, Sidecar, Verdict
from raftsafe.model.api.queries import ExplainQuery
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

from ...fakes.answers import made


def test_foreign_versions_that_differ_between_pods_hold_up_no_restart():
    def due(**more):
        placed = {f"p{n}": {"shop/db": 2, "lab/flood": n} for n in (1, 2)}
        receipts = {
            pod: made(Sidecar, namespace="shop", notify=RESTART_DUE, placed=placed[pod], **more) for pod in placed
        }
        found = restart_plan.outdated([{"name": pod} for pod in placed], receipts, lambda _: ("Deployment", "web"))
        return [one.versions for one in found.values() if not one.mixed]

    assert due() == [{"shop/db": 2}]
    assert due(named=("lab/flood",)) == []


def test_explain_believes_the_node_that_serves_the_pods():
    def answer(**more):
        verdict = made(Verdict, secret="lab/k", version=1, **more)
        return Answer(Explained(workload="shop/web", verdicts=(verdict,), total=1), False, "node")

    def asked(first, *others):
        nodes = SimpleNamespace(servers=("a", "b"))
        client = SimpleNamespace(connection=nodes, get=lambda *_: first, get_each=lambda *_, query: [first, *others])
        return verdicts.ask(client, "shop/web", ExplainQuery()).data.verdicts[0].allowed

    assert asked(answer(allowed=False, code="left_out"), answer(allowed=True, pods=1))
    assert not asked(answer(allowed=True, pods=3), answer(allowed=False, code="left_out", pods=1, left_out=1))
