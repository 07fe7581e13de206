"""The server accepts what its OpenAPI document allows, rejects what it forbids, and responds as it describes.

Schemathesis generates the requests from the document that the node serves. Half of the valid names are replaced by
existing ones, because otherwise every response would be "not found".
"""

import functools
import json
import os
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from schemathesis import GenerationMode
from schemathesis.specs.openapi.checks import (
    negative_data_rejection,
    positive_data_acceptance,
    response_schema_conformance,
)

from raftsafe.node.api.openapi import document
from raftsafe.sidecar.settings import duration

DOCUMENT = document()
EXAMPLES = int(os.environ.get("SAFE_API_EXAMPLES", "60"))
"""Calls drawn for each operation and mode."""
MANY = "/v1/apply"
"""Each call of it has many secrets, so a quarter of the calls draws as much as for others."""
NAMES = ("pay/db", "pay/gone", "web/tls")
SURVIVOR = "/v1/recovery"
"""For one node alone: all others answer 503, so that a client asks the next one."""
FILES = {"/v1/backup/verify", "/v1/backup/restore"}
"""Their body is a file that no schema describes; tests/unit/node/api/test_backup.py has made some."""
OPERATIONS = [
    (path, method)
    for path, item in DOCUMENT["paths"].items()
    for method in item
    if method not in ("parameters", "summary") and path not in FILES
]
# Without a parameter or a body there is nothing to get wrong.
NOTHING = {"/v1/openapi.json", "/livez", "/readyz", "/v1/sealing-key"}
CASES = [
    pytest.param(path, method, GenerationMode.POSITIVE, id=f"{method} {path} positive", marks=pytest.mark.slow)
    for path, method in OPERATIONS
]
# These add generated cases to the invalid requests of tests/unit/node/api.
CASES += [
    pytest.param(path, method, GenerationMode.NEGATIVE, id=f"{method} {path} negative", marks=pytest.mark.nightly)
    for path, method in OPERATIONS
    if path not in NOTHING
]
BEYOND = (
    "expires_ms is not after not_before_ms",
    "would end",
    "compare is only for a dry run",
    "until its start time",
    "has expired, so no pod",
    "this put would remove",
    "in the past",
    "there is nothing to change",
    "add and remove are both empty",
    "a grant is in both add and remove",
    "would have no fields left",
    "has the same name as an earlier one",
    "cannot be decrypted",
    "the pattern",
    "has both a value and a pattern",
    "has no generated field",
    "for overlap",
    "force and now",
    "canary and no_canary",
    "promote cannot be combined",
    "resume cannot be combined",
    "only a canary can be paused",
    "only a resume can name",
    "a canary needs a field",
    "blank_fields names a field",
    "would replace a stored value",
    "has only white space",
    "has a placeholder",
    "starts with a byte-order mark",
    "is not valid JSON, unlike",
    "is both generated and removed",
    "is scheduled for a time after that expiry",
    "would stay live until this one is valid",
    "the generated fields exceed",
    "secret must be namespace/name, and namespace a single namespace",
)
"""Refusals (400) of what a schema cannot forbid: how two values go together, what is stored, and what a pattern makes."""


def has_duration_out_of_range(body: Any) -> bool:
    """A schema's pattern cannot limit the sum of a duration's parts: at least a second, at most 999,999 weeks."""
    secrets = body.get("secrets", [body]) if isinstance(body, dict) else []
    texts = [secret.get(name) for secret in secrets for name in ("rotate_every", "overlap")]
    lengths = [duration.nanoseconds(text) for text in texts if text]
    return any(length is not None and not 1 <= length / duration.SECOND <= 999_999 * 604_800 for length in lengths)


@functools.cache
def operations(url: str) -> dict[tuple[str, str], Any]:
    schema = schemathesis.openapi.from_dict(json.loads(json.dumps(DOCUMENT)))
    schema.config.update(base_url=url)
    return {(one.path, one.method): one for one in (result.ok() for result in schema.get_all_operations())}


@pytest.fixture
def call(served: Any) -> Any:
    """Sends one case and checks the answer against the document."""

    def call(case: Any, *, allowed: bool) -> Any:
        word = "".join(map(str, (case.path_parameters or {}).values()))
        good = word.isascii() and word.replace("-", "").replace(".", "").isalnum() and word == word.lower()
        if good and len(word) % 2 and len(word) <= 253:  # a longer one is wrong for being too long
            known = NAMES[len(word) // 2 % len(NAMES)]
            case.path_parameters["namespace"], case.path_parameters["name"] = known.split("/")
        response = case.call(headers=served.headers, verify=served.ca, session=served.session)
        if not allowed and response.status_code == 400 and "text/plain" in str(response.headers.get("content-type")):
            return response  # not even HTTP as aiohttp reads it, which answers by itself
        transport = {"verify": served.ca}  # a check sends it again without the token
        excluded = [positive_data_acceptance]
        if case.path == SURVIVOR and response.status_code == 503:
            case.validate_response(response, checks=[response_schema_conformance], transport_kwargs=transport)
            return response
        if response.status_code == 413:
            excluded.append(negative_data_rejection)  # it is a refusal too
        sent = parse_qs(urlsplit(response.request.url).query, keep_blank_values=True)
        if set(case.query or {}) - set(sent):
            excluded.append(
                negative_data_rejection
            )  # what was wrong with it was an empty list, of which nothing is sent
        case.validate_response(response, excluded_checks=excluded, transport_kwargs=transport)
        if allowed and response.status_code not in (200, 404, 409, 410, 422):
            assert response.status_code == 400, (response.status_code, response.text)
            # Python's $ also stands before a last line feed, which a pattern of JSON Schema does not mean.
            artefact = "\\n" in json.dumps([case.body, case.query], default=str)
            explained = any(words in response.json()["detail"] for words in BEYOND)
            explained |= "allow_suspicious" in response.json().get("hint", "")
            assert artefact or explained or has_duration_out_of_range(case.body), response.text
        return response

    return call


@pytest.mark.slow
def test_the_document_that_is_served_is_the_one_that_is_tested(served: Any) -> None:
    assert served.call("GET", "/v1/openapi.json") == json.loads(json.dumps(DOCUMENT))


@pytest.mark.parametrize(("path", "method", "mode"), CASES)
def test_every_operation_does_what_it_says(served: Any, call: Any, path: str, method: str, mode: Any) -> None:
    operation = operations(served.url)[path, method]
    statuses: set[int] = set()
    allowed = mode is GenerationMode.POSITIVE

    @settings(
        max_examples=EXAMPLES // 4 if path == MANY else EXAMPLES,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate],
        database=None,
    )
    @given(st.data())
    def every(data: st.DataObject) -> None:
        statuses.add(call(data.draw(operation.as_strategy(generation_mode=mode)), allowed=allowed).status_code)

    every()
    print(f"{method} {path} {mode.value}: {sorted(statuses)}")
    assert statuses & {200, 404, 409, 503 if path == SURVIVOR else 200} if allowed else statuses - {200}
