"""The writes that get no canary, although a workload has `verify`."""

import json
import time

from ..applications.pods import Pods
from . import sharing
from .environment import until
from .outcomes import assert_passed, assert_undone
from .release import RESTARTED
from .servers import SHOP_IMAGE
from .shop import Shop
from .traffic import KEY_REJECTED, OK

LEDGER_PORT = 9000
ARRIVAL_SECONDS = 3
"""It takes milliseconds on an idle host. Any canary would take longer than this."""
READER = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {
        "name": "reader",
        "labels": {"app": "reader"},
        "annotations": {"raftsafe.io/inject": "true", "raftsafe.io/secrets": "mail"},
    },
    "spec": {
        "serviceAccountName": "shop",
        "containers": [{"name": "app", "image": SHOP_IMAGE, "command": ["/bin/shop", "idle"]}],
    },
}


def test_a_password_that_a_server_and_its_client_share(shop: Shop):
    """The ledger accepts only its own password, so no single pod can try another."""
    release = shop.release()
    release.kubectl("create", "service", "clusterip", "ledger", f"--tcp={LEDGER_PORT}")
    address = release.kubectl("get", "service", "ledger", "-o", "jsonpath={.spec.clusterIP}")
    release.values |= {
        "provider": {"host": address, "port": LEDGER_PORT},
        "ledger": {"replicas": 1, "annotations": RESTARTED},
        "migration": {"enabled": False},
    }
    release.install()

    assert_undone(release.put(release.right_key()))
    release.wait_until_all_have(release.key)
    assert not release.traffic.failures()

    password = release.right_key()
    shop.ci.must(f"safe patch {release.secret} --always-canary no")
    with release.measured("a password without a canary"):
        assert_passed(release.put(password))
        release.wait_until_all_have(password)
        until(lambda: release.traffic.request(release.address(), "/checkout") == OK, "the client logs in", pause=2)
    assert release.reach(password) == {"web": 1, "worker": 1, "ledger": 1}


def test_a_secret_that_no_verifying_workload_names_arrives_at_once(shop: Shop):
    """It is granted to the service account of a workload that verifies another secret."""
    release = shop.release()
    release.install()
    mail = f"{release.namespace}/mail"
    release.other_secrets.append(mail)
    shop.ci.must(f"safe put {mail} --field token --for {release.account}", stdin="first")
    release.kubectl("create", "-f", "-", stdin=json.dumps(READER))
    reader = Pods(shop.lab, release.namespace, "mail", selector="app=reader")
    revisions = release.revisions()

    with reader.watched(), sharing.calm_store(shop.lab), release.measured("from the write to the file") as run:
        until(lambda: reader.are_ready(1) and reader.common("token") == b"first", "the reader has the first value")
        put = shop.ci.start(f"safe put {mail} --field token", stdin="second")
        until(lambda: reader.common("token") == b"second", "the reader has the second value", seconds=60, pause=0.05)
        arrived = time.time()
        assert_passed(put.result())
        newest, _ = shop.store.ask("history", mail)["versions"]
        run.seconds = arrived - newest["created_ms"] / 1000

    assert run.seconds <= ARRIVAL_SECONDS
    assert release.stored()["verified"]
    assert not shop.store.ask("get", mail).get("verified")
    assert release.revisions() == revisions


def test_no_canary(shop: Shop):
    """This also shows that the other tests would notice a wrong key that got through."""
    release = shop.release()
    release.install()
    key = release.wrong_key()

    with release.measured("a wrong key with --no-canary"):
        assert_passed(release.put(key, "--no-canary"))
        release.wait_until_all_have(key)
        until(lambda: release.traffic.failures()[KEY_REJECTED], "a request fails", seconds=60)
        until(lambda: not all(release.jobs()), "a job fails", seconds=60)
