"""A template is sent fewer secrets only if its result stays the same."""

import random

import pytest

from raftsafe.sidecar.render import inputs, template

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
    assert inputs.readable(text, list(SECRETS), "shop") == PLAIN[text]


@pytest.mark.slow
def test_jinja2_gives_the_same_result_with_only_the_readable_secrets():
    chance = random.Random(1)
    pieces = [*PLAIN, *OTHERS, *["{#", "#}", "{{ '", "' }}", "{", "}", '"', "\n", "{% raw %}", "{% endraw %}"] * 3]
    texts = [*OTHERS, *("".join(chance.choices(pieces, k=3)) for _ in range(400))]
    whole = [(text, text, list(SECRETS)) for text in texts]
    narrowed = [(text, text, inputs.readable(text, list(SECRETS), "shop")) for text in texts]
    assert template.render_all("shop", SECRETS, narrowed) == template.render_all("shop", SECRETS, whole)
