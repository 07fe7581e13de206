"""A template is sent fewer secrets only if its result stays the same."""

from __future__ import annotations

import json
import random

import pytest

from sidecar.render import _inputs, template

from .test_renderer import Pod, secret

SECRETS = {"shop/a": {"value": b"b"}, "shop/b": {"value": b"2", "secret": b"3"}, "far/c": {"value": b"4"}}
PLAIN = {
    "secret: /run/secrets it's {{ secret('a') }} {# secrets #}": ["shop/a"],
    '{"key": {{- secret ( "b", "secret") | json -}} }': ["shop/b"],
    '{% if "far/c" in secrets %}{{ secrets["shop/a"].value }}{% endif %}': ["shop/a", "far/c"],
    "{{ '}}' ~ secret('far/c') }}": ["far/c"],
}
OTHERS = (
    "{{ secret(secret('a')) }}", "{{ secret('far' '/c') }}", "{{ secret('a' and 'b') }}", r"{{ secret('\x62') }}",
    "{{ secret(name='b') }}", "{% set f = secret %}{{ f('b') }}", "{{ secrets['keys']() }}", "{{ secrets }}",
    "{{ {1: {2: 3}} ~ secrets }}", "{% raw %}{#{% endraw %}{{ secrets }}#}", r"{{ '\'' ~ secrets ~ '\'' }}",
    "{% if 'c' in secrets|string %}x{% endif %}", "{% if 'far/' 'c' in secrets %}x{% endif %}",
)  # fmt: skip


@pytest.mark.parametrize("text", PLAIN)
def test_plain_names_are_recognized(text):
    assert _inputs.readable(text, list(SECRETS), "shop") == PLAIN[text]


@pytest.mark.slow
def test_jinja2_gives_the_same_result_with_only_the_readable_secrets():
    chance = random.Random(1)
    pieces = [*PLAIN, *OTHERS, *["{#", "#}", "{{ '", "' }}", "{", "}", '"', "\n", "{% raw %}", "{% endraw %}"] * 3]
    texts = [*OTHERS, *("".join(chance.choices(pieces, k=3)) for _ in range(400))]
    whole = [(text, text, list(SECRETS)) for text in texts]
    narrowed = [(text, text, _inputs.readable(text, list(SECRETS), "shop")) for text in texts]
    assert template.render_all("shop", SECRETS, narrowed) == template.render_all("shop", SECRETS, whole)


def rules(text):
    return json.dumps([{"path": "out", "format": "template", "template": text}])


@pytest.mark.slow
async def test_large_secrets_are_not_loaded_for_a_template_that_names_another(memory):
    pod = Pod(memory, rules("{{ secret('db') }}"))
    await pod.write(secret("shop/db"), secret("shop/large", value=b"x" * 10**6))
    assert (memory / "out").read_text() == "v1"
    assert list(pod.renderer.plan({"shop/db": secret("shop/db", 2)}, "shop").secrets) == ["shop/db"]


@pytest.mark.slow
async def test_template_that_reads_all_secrets_is_told_to_list_them(memory):
    pod = Pod(memory, rules("{{ 'x' * (secrets|length * 10**9) }}"))
    await pod.write(secret("shop/a", value=b"x" * 10**6), secret("shop/b", value=b"x" * 10**6))
    assert '"secrets": [...]' in pod.failures["out"]
