"""The applier's manifests in the manual: the guide's, and one for each database in docs/examples."""

import re
from pathlib import Path

import pytest
import yaml

from raftsafe.version import VERSION

from ...fakes import pod_security

DOCS = Path(__file__).parents[3] / "docs"
HOST_VARIABLES = {"postgresql": "PGHOST", "mysql": "MYSQL_HOST", "redis": "REDIS_HOSTS"}


def split_off_variables(text: str) -> tuple[list[dict], set[str]]:
    account, deployment = yaml.safe_load_all(text)
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    return [account, deployment], {variable["name"] for variable in container.pop("env")}


@pytest.fixture
def guide() -> list[dict]:
    blocks = re.findall(r"^```yaml\n(.*?)^```", (DOCS / "databases.md").read_text(), re.MULTILINE | re.DOTALL)
    (manifest,) = (block for block in blocks if "kind: Deployment" in block)
    return split_off_variables(manifest)[0]


@pytest.mark.parametrize("database", HOST_VARIABLES)
def test_an_example_differs_from_the_guide_only_in_its_variables(guide, database):
    documents, variables = split_off_variables((DOCS / "examples" / database / "applier.yaml").read_text())
    assert documents == guide
    assert variables & set(HOST_VARIABLES.values()) == {HOST_VARIABLES[database]}


def test_the_applier_runs_this_version_in_a_restricted_namespace(guide):
    pod = guide[1]["spec"]["template"]["spec"]
    assert pod_security.violations(pod) == []
    assert pod["containers"][0]["image"] == f"localhost/raftsafe/applier:{VERSION}"
    assert pod["automountServiceAccountToken"] is False
