"""Parsing SAFE_RENDER. Each invalid value gets a one-line error that quotes it."""

import json

import pytest

from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.environment import SettingsError, load
from raftsafe.sidecar.settings.render_rules import RenderRule


def test_short_form_is_parsed():
    text = "app.env=env:shop/db, api; conf/app.yaml=yaml\n.env = docker-env ;n.conf=template:/etc/t/n.j2;"
    assert render_rules.parse(text) == (
        RenderRule("app.env", "env", ("shop/db", "api")),
        RenderRule("conf/app.yaml", "yaml"),
        RenderRule(".env", "docker-env"),
        RenderRule("n.conf", "template", template_file="/etc/t/n.j2"),
    )
    assert render_rules.parse("") == () == render_rules.parse(" ; ")


def test_json_form_is_parsed():
    body = [
        {"path": "a", "format": "json", "secrets": ["shop/db"], "base64": True, "mode": "0440"},
        {"path": "b", "format": "template", "template": "{{ secret('db') }}"},
    ]
    assert render_rules.parse(json.dumps(body)) == (
        RenderRule("a", "json", ("shop/db",), base64=True, mode=0o440),
        RenderRule("b", "template", template="{{ secret('db') }}"),
    )


BAD = [
    "app.env", "=env", "app.env=", "app.env=toml", "../x=env", "/x=env", "a/../b=env", "..data=env", "a//b=env", ".=env",
    "a/..g1=env", "@other=env", "a\0=env", "a/b/c/d/e=env", "x=env:a/../b", "x=env:Shop/db", "x=template", "x=template:t.j2",
    "x=env;x=json", "x=env;x/y=json", "[", "[1]", '[{"path": "a"}]', '[{"path": "a", "format": "env", "extra": 1}]',
    '[{"path": 1, "format": "env"}]', '[{"path": "a", "format": "env", "secrets": "shop/db"}]',
    '[{"path": "a", "format": "env", "secrets": [1]}]', '[{"path": "a", "format": "env", "base64": "yes"}]',
    '[{"path": "a", "format": "env", "template": "x"}]', '[{"path": "a", "format": "env", "mode": "0777"}]',
    '[{"path": "a", "format": "env", "mode": "-1"}]', '[{"path": "a", "format": "template"}]',
    '[{"path": "a", "format": "template", "template": "x", "template_file": "/x"}]',
    '[{"path": "a", "format": "template", "template": "x", "base64": true}]',
    json.dumps([{"path": "a", "format": "template", "template": "x" * (render_rules.MAX_TEMPLATE_CHARACTERS + 1)}]),
    ";".join(f"f{n}=env" for n in range(render_rules.MAX_RULES + 1)),
]  # fmt: skip


@pytest.mark.parametrize("text", BAD)
def test_invalid_rule_is_a_one_line_settings_error(text):
    env = {"SAFE_NODES": "a:1", "SAFE_CA_FILE": "/c", "SAFE_TOKEN_FILE": "/t", "SAFE_TARGET": "/x", "SAFE_POD": "p"}
    with pytest.raises(SettingsError, match="SAFE_RENDER: ") as caught:
        load({**env, "SAFE_RENDER": text})
    assert "\n" not in str(caught.value) and len(str(caught.value)) < 400
