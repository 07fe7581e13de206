"""The lab's rules for NetworkPolicies, judged by what they do to the first packet of a connection."""

import random
from ipaddress import ip_network

import pytest

from tests.lab import policies

NAMESPACES = {"shop": {"team": "a"}, "other": {}}
DB, WEB, FOREIGN, OUTSIDE = 1, 2, 3, 200
RANGES = {4: ip_network("10.88.1.0/24"), 6: ip_network("fd88::/120")}
ONLY_WEB = {"podSelector": {"matchLabels": {"app": "web"}}}
pytestmark = pytest.mark.parametrize("version", RANGES)


def pod(number, namespace, app, phase="Running", **spec):
    ports = [{"name": "main", "protocol": "TCP", "containerPort": 1000 + number}]
    document = {
        "metadata": {"namespace": namespace, "labels": {"app": app}},
        "spec": {"nodeName": "m1", "containers": [{"ports": ports}], **spec},
        "status": {"phase": phase, "podIPs": [{"ip": str(each[number])} for each in RANGES.values()]},
    }
    return policies.pod_of(document)


def table(version, *rules, kind="Ingress", more=(), machine="m1"):
    """With a policy that isolates DB, and another for each rule."""
    pods = [pod(DB, "shop", "db"), pod(WEB, "shop", "web"), pod(FOREIGN, "other", "web"), *filter(None, more)]
    spec = {"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": [kind]}
    specs = [spec, *(spec | {kind.lower(): [each]} for each in rules)]
    cluster = policies.Cluster(NAMESPACES, pods, [policies.Policy("shop", each) for each in specs])
    return policies.table(cluster, machine, version)


def passes(version, text, source, destination, port=80, protocol="tcp"):
    matches = {
        "-s": lambda value: RANGES[version][source] in ip_network(value),
        "-d": lambda value: RANGES[version][destination] in ip_network(value),
        "-p": lambda value: value == protocol,
        "--dport": lambda value: int(value.split(":")[0]) <= port <= int(value.split(":")[1]),
    }
    verdicts = {}
    for line in text.splitlines():
        if line.startswith(("-A LAB-INGRESS", "-A LAB-EGRESS")):
            _, chain, *words, _, verdict = line.split()
            if all(matches[option](value) for option, value in zip(words[::2], words[1::2], strict=True)):
                verdicts.setdefault(chain, verdict)
    return "DROP" not in verdicts.values()


def expression(operator, *values):
    return {"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": operator, "values": values}]}}


@pytest.mark.parametrize(
    ("peers", "allowed"),
    [
        ([], {WEB, FOREIGN, OUTSIDE}),
        ([ONLY_WEB], {WEB}),
        ([{"namespaceSelector": {}}], {WEB, FOREIGN}),
        ([{"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "none"}}}], set()),
        ([expression("In", "a")], {WEB}),
        ([expression("NotIn", "a")], {FOREIGN}),
        ([expression("Exists")], {WEB}),
        ([expression("DoesNotExist") | ONLY_WEB], {FOREIGN}),
        ([expression("DoesNotExist"), ONLY_WEB], {WEB, FOREIGN}),
    ],
)
def test_peers(version, peers, allowed):
    ingress, egress = table(version, {"from": peers}), table(version, {"to": peers}, kind="Egress")
    for peer in (WEB, FOREIGN, OUTSIDE):
        assert passes(version, ingress, peer, DB) == passes(version, egress, DB, peer) == (peer in allowed)
        assert passes(version, ingress, DB, peer) and passes(version, egress, peer, DB)


def test_only_selected_pods_of_the_namespace_and_machine_are_isolated(version):
    text = table(version, more=[pod(4, "other", "db")])
    assert [passes(version, text, FOREIGN, each) for each in (DB, WEB, 4)] == [False, True, True]
    assert passes(version, text, DB, DB)
    assert "DROP" not in table(version, machine="m2")


def test_the_ports_of_several_policies_add_up(version):
    ports = [{"port": 80, "endPort": 82}, {"port": 90}, {"port": "main"}, {"port": "absent"}, {"protocol": "UDP"}]
    text = table(version, *({"ports": [{"protocol": "TCP"} | each]} for each in ports))
    tried = (79, 80, 82, 83, 90, 91, 1001, 1002)
    assert [each for each in tried if passes(version, text, WEB, DB, each)] == [80, 82, 90, 1001]
    assert passes(version, text, WEB, DB, 7, "udp")


def test_a_named_egress_port_is_the_destinations(version):
    text = table(version, {"ports": [{"protocol": "TCP", "port": "main"}]}, kind="Egress")
    tried = [(peer, port) for peer in (WEB, FOREIGN, OUTSIDE) for port in (1001, 1002, 1003)]
    assert [each for each in tried if passes(version, text, DB, *each)] == [(WEB, 1002), (FOREIGN, 1003)]


def test_a_block_allows_all_but_its_exceptions(version):
    chance, whole = random.Random(1), RANGES[version]
    for _ in range(20):
        holes = [chance.choice(list(whole.subnets(chance.randint(1, 4)))) for _ in range(3)]
        text = table(version, {"from": [{"ipBlock": {"cidr": str(whole), "except": list(map(str, holes))}}]})
        for each in range(2, 256, 16):
            assert passes(version, text, each, DB) != any(whole[each] in hole for hole in holes)


def test_a_block_of_the_other_family_allows_nothing(version):
    assert table(version, {"from": [{"ipBlock": {"cidr": "::/0" if version == 4 else "0.0.0.0/0"}}]}) == table(version)


@pytest.mark.parametrize("how", [{"hostNetwork": True}, {"phase": "Succeeded"}, {"phase": "Failed"}])
def test_no_selector_matches_a_pod_without_an_address_of_its_own(version, how):
    text = table(version, {"from": [{"podSelector": {}}]}, more=[pod(4, "shop", "db", **how)])
    assert not passes(version, text, 4, DB) and passes(version, text, OUTSIDE, 4)


def test_a_reused_address_belongs_to_the_later_pod(version):
    assert passes(version, table(version, more=[pod(DB, "other", "web")]), WEB, DB)
