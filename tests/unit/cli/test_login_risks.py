"""Commands, doctor, Events and the metric name the logins that a rotation will break."""

import json
import random
from pathlib import Path
from urllib.parse import quote, quote_plus

import pytest

from raftsafe.client.connection import Connection
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.node.api.metrics import Metrics
from raftsafe.node.rotations.login_risks import embedding_fields, suspected_fields
from raftsafe.node.rotations.login_watch import LoginWatch

from ...fakes.installation import installation
from .node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

ADMIN = "system:serviceaccount:ops:admin"
PASSWORD = "set by/hand@2019"
URL = f"mysql://shop:{quote(PASSWORD, safe='')}@db/shop"
ROTATION = ("--generate", "password=[a-z]{32}", "--overlap", "1h", "--applier", "payments/applier")


@pytest.fixture
def cluster(server, kubernetes):
    services = server.node.services
    vars(services)["logins"] = LoginWatch(services.store, services.decryptor)
    return kubernetes


@pytest.fixture
def api(tmp_path, tls, server):
    with installation(tmp_path, {"safe-0": int(server.url.rpartition(":")[2])}, tls.ca.cert_pem.bytes().decode()) as up:
        yield up


def set_up(safe, *options, **fields):
    """Import a login and make it rotate. Return what the second command says."""
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "payments", "name": "db"}}
    secret["stringData"] = {"password": PASSWORD, **fields}
    assert safe("apply", "-f", "-", stdin=json.dumps(secret).encode()).code == 0
    done = safe("patch", NAME, *ROTATION, *options)
    assert done.code == 0, done.error
    return done.error


def alerts(server):
    server.call(server.node.services.logins.refresh())
    return b"raftsafe_logins_at_risk 1.0" in Metrics(server.node.services).text()


def test_commands_name_the_field(safe, cluster):
    said = [set_up(safe, url=URL), safe("doctor", "--json").text]
    for text in (*said, safe("rotate", NAME, "--now").error):
        assert "contain its password: url" in text
        assert "2019" not in text


def test_alert_fires_while_a_field_contains_the_password_of_an_applier(safe, server, cluster):
    set_up(safe, url=URL)
    assert alerts(server)
    assert "a rotation of" not in safe("patch", NAME, "--applier", "never").error and not alerts(server)


def test_user_name_and_other_logins_are_no_risk(safe, cluster):
    fields = {"user": "storefront", "database": "storefront", "cache": "redis://:another@cache"}
    assert "a rotation of" not in set_up(safe, "--generate", "user=[a-z]{16}", **fields)


def test_reader_learns_that_a_password_of_the_same_length_is_another(safe, cluster):
    said = set_up(safe, cache=URL.replace("2019", "2020"))
    assert "differs from the one that rotates, but is as long: cache;" in said and "ends the login" not in said


def test_editor_cannot_tell_a_right_guess_from_a_wrong_one(safe, server, cluster):
    server.node.authorizer.rights[ADMIN] = {("*", kind, "*", "*") for kind in ("safesecrets", "safesecrets/grant")}
    said = set_up(safe, right=URL, wrong=URL.replace("2019", "2020"), many=f"one {PASSWORD} two")
    assert "as long as its password: right, wrong;" in said and "many" not in said
    assert "may end the login" in said and "ends the login" not in said


def test_any_encoded_password_is_found(safe, server, cluster):
    set_up(safe, url=URL)
    record, dice = server.node.store.get(NAME), random.Random(1)
    for _ in range(200):
        password = "".join(chr(dice.randrange(32, 127)) for _ in PASSWORD)
        form = dice.choice(["redis://:{}@db", "u:{}@tcp(db)/a", "jdbc:mysql://db?password={}&a=b", "Uid=u;Pwd={};"])
        url = form.format(dice.choice([quote, quote_plus])(password, safe=""))
        values = {"password": password.encode(), "url": url.encode()}
        assert embedding_fields(record, values) == suspected_fields(record, values) == ("url",), url


def test_events_name_the_field(safe, server, cluster, api, tls, tmp_path):
    set_up(safe, url=URL, guess=PASSWORD)
    (tmp_path / "token").write_text("good-token")
    with (
        tls.ca.cert_pem.tempfile() as ca,
        Store(Connection((server.url,), Path(ca), tmp_path / "token"), server.url, 30) as store,
    ):
        control = Api(in_cluster(*api.account("raftsafe/safe-control")))
        PodEvents(control, store, "raftsafe", {"payments"}).logins_at_risk()
    events = [event for event in api.cluster.list("", "events", "payments") if event["reason"] == "LoginsAtRisk"]
    said = {event["involvedObject"]["kind"]: event["message"] for event in events}
    assert "password: url;" in said["SafeSecret"]
    assert "guess" not in said["SafeSecret"]
