import pytest
import yaml

from raftsafe.cli.doctor.checks.network import blocking_policy
from raftsafe.cli.doctor.egress import Destination, obstacle

POD = {"metadata": {"labels": {"app": "web"}}}
STORE = Destination("raftsafe", {"team": "platform"}, addresses=["10.1.0.5"])
DNS = "{ports: [{port: 53, protocol: UDP}]}"


def policies(spec):
    return [{"metadata": {"name": "p"}, "spec": yaml.safe_load(spec)}]


def outcome(rules, store=STORE):
    found = obstacle(policies(f"egress: [{rules}]"), POD, store)
    return "open" if found is None else f"no {found.target}" if found.is_certain else "unknown"


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("{}", "open"),
        ("ports: [{port: 8000, endPort: 9000}]", "open"),
        ("ports: [{port: delivery}]", "open"),
        ("ports: [{port: https}]", "no the store"),
        ("ports: [{port: 8400, protocol: UDP}]", "no the store"),
        ("to: [podSelector: {}]", "no the store"),
        ("to: [namespaceSelector: {matchLabels: {team: platform}}]", "open"),
        ("to: [namespaceSelector: {matchExpressions: [{key: team, operator: DoesNotExist}]}]", "no the store"),
        ("to: [{namespaceSelector: {}, podSelector: {matchLabels: {app: db}}}]", "no the store"),
        ("to: [ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}]", "no the store"),
        ("to: [ipBlock: {cidr: 10.0.0.0/8}]", "unknown"),
    ],
)
def test_rule_for_the_store(rule, expected):
    assert outcome(f"{DNS}, {rule}") == expected


def test_labels_that_cannot_be_read_leave_it_unknown():
    assert outcome(DNS + ", to: [namespaceSelector: {matchLabels: {team: a}}]", Destination("raftsafe")) == "unknown"


def test_all_ports_of_the_store_do_not_allow_dns():
    assert outcome("to: [namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: raftsafe}}]") == "no DNS"


@pytest.mark.parametrize(("operator", "expected"), [("In", "p"), ("NotIn", "")])
def test_match_expressions_select_the_pod(operator, expected):
    selector = f"{{matchExpressions: [{{key: app, operator: {operator}, values: [web]}}]}}"
    denying = policies(f"{{policyTypes: [Egress], podSelector: {selector}}}")
    assert blocking_policy(denying, POD, "raftsafe") == expected
    assert blocking_policy(denying, POD | {"spec": {"hostNetwork": True}}, "raftsafe") == ""
