"""Every program accepts the names and amounts that the API server accepts."""

import json
import re
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace

import msgspec
import yaml
from hypothesis import example, given, settings
from kubernetes.utils import parse_quantity as reference_quantity

from raftsafe.cli.arguments import is_workload
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.safesecrets import canary_events
from raftsafe.control.controller.trouble import Trouble
from raftsafe.control.injector.annotations import parse_quantity
from raftsafe.model import basic
from raftsafe.model.canaries import Evidence
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.lenient import convert
from raftsafe.model.kube.workload import Metadata
from raftsafe.node.kube import census
from raftsafe.node.store.verdict import Proof
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.wire import names

from ..fakes.kube_names import keys, labels, quantities, subdomains

CRD = yaml.safe_load((Path(__file__).parents[2] / "statefulset" / "base" / "crd.yaml").read_text())
SPEC = CRD["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
SIDECAR = {"SAFE_TARGET": "/t", "SAFE_NODES": "node:8400", "SAFE_CA_FILE": "/ca", "SAFE_TOKEN_FILE": "/token"}
quick = settings(max_examples=50)


@quick
@given(labels, subdomains, keys)
def test_any_secret_account_and_key_can_be_stored_granted_and_requested(namespace, name, key):
    full = f"{namespace}/{name}"
    assert names.is_secret(full) and names.is_field(key) and is_workload(full) and kube_paths.is_object_name(name)
    row = full, full, full, key
    assert msgspec.convert(row, tuple[basic.Name, basic.Grant, basic.Workload, basic.FieldName]) == row
    for schema in (SPEC["grants"]["items"], SPEC["applier"]):
        assert re.search(schema["pattern"], full) and len(full) <= schema["maxLength"]
    loaded = load(SIDECAR | {"SAFE_SECRETS": full, "SAFE_POD": name, "SAFE_ENV": f"{name}:{key}"})
    assert (loaded.secrets, loaded.pod, loaded.render[0].variables[0].field) == ((full,), name, key)


@quick
@given(labels, subdomains)
def test_a_canary_can_record_any_workload_and_pod(namespace, name):
    proof = Proof(f"{namespace}/StatefulSet/{name}", f"{namespace}/{name}", Evidence.CHECK)
    assert msgspec.json.decode(json.dumps(proof), type=Proof) == proof


def test_the_pods_of_an_owner_with_a_long_kind_and_group_are_one_workload():
    kind, group = "FlexibleServerActiveDirectoryAdministrator", "dbforpostgresql.azure.platform.example.com"
    owner = {"apiVersion": f"{group}/v1", "kind": kind, "name": "main", "controller": True}
    metadata = {"namespace": "shop", "name": "main-0", "ownerReferences": [owner]}
    assert census.group_of(convert(metadata, Metadata)) == f"shop/{kind}.{group}/main"
    owner["apiVersion"], owner["name"] = f"{'g' * 200}.example/v1", "n" * 253
    assert census.group_of(convert(metadata, Metadata)) == "shop/Pod/main-0", "a canary could not record this one"


@quick
@given(subdomains)
@example("a" * 199 + "." + "b" * 53)
def test_objects_whose_names_differ_only_at_the_end_get_different_valid_events(name):
    def event_names(name):
        secret = SimpleNamespace(name=f"shop/{name}", version=2, no_canary=False, verdict=None)
        untried = canary_events.untried_event(secret, "", "2027-01-01T00:00:00Z")
        return {untried["metadata"]["name"], event_schedule.event_name(Trouble("shop", name, "", "NotRestarted", ""))}

    found = event_names(f"{name[:-1]}0") | event_names(f"{name[:-1]}1")
    assert len(found) == 4 and all(map(kube_paths.is_object_name, found))


@quick
@given(quantities)
@example("+1")
@example("0.0000000005Gi")
def test_any_quantity_is_parsed(text):
    expected = Fraction(reference_quantity(text))  # exact to 28 digits
    assert abs(parse_quantity(text) - expected) <= expected / 10**20
