"""The examples of docs/using.md and docs/reference/api.md fit together when they are typed from top to bottom."""

import re

import msgspec

from raftsafe.model.api import requests

from .manual import ROOT


def test_every_example_uses_the_fields_that_the_first_put_creates() -> None:
    """Otherwise a file turns into a directory or back under the running pod, or the next pod waits for a field."""
    page = (ROOT / "docs/using.md").read_text("utf-8")
    (put,) = re.findall(r"safe put [^`\n]*", page)  # another would replace all fields
    (variables,) = re.findall(r"^raftsafe.io/env: (.*)", page, re.MULTILINE)
    created = {f"db:{field}" for field in re.findall(r"--field (\w+)", put)}
    used = {f"db:{field}" for field in re.findall(r"--field (\w+)", page)}
    assert used | {item.split()[0] for item in variables.split(",")} == created


def test_the_request_of_the_api_page_stores_the_value_that_the_page_names() -> None:
    page = (ROOT / "docs/reference/api.md").read_text("utf-8")
    (body,) = re.findall(r" -d '(.*)'", page)
    (value,) = re.findall(r"this writes `(\w+)`", page)
    assert msgspec.json.decode(body, type=requests.Put).fields == {"value": value.encode()}
