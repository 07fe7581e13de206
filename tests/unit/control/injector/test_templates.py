"""Admission denies a template only if the sidecar could never render it."""

import json
import random

import pytest

from raftsafe.control.injector.templates import find_secrets
from raftsafe.sidecar.render.template import render_all

from .webhook import ask, denial, pod

SECRETS = {"shop/a": {"value": b"1"}, "shop/b": {"value": b"2"}}
VALUES = ["secret('a')", "secret(name='b')", "secrets['shop/a'].value", "secrets['shop/b']", "x", "x.y", "1", "0", "range(2)", "loop"]  # fmt: skip
EXPRESSIONS = [
    "X", "X", "X|json", "X|nofilter", "X|default('')", "X is defined", "X is notest", "X or X", "X and X", "X if X else X",
    "X if X", "X < X < X", "[X]|length", "X ~ X",
]  # fmt: skip
STATEMENTS = [
    "{{ E }}", "{{ E }}", "{{ E }}", "SS", "{% if E %}S{% else %}S{% endif %}", "{% for x in [] %}S{% endfor %}",
    "{% for y in [E] if E %}S{% endfor %}", "{% set x = E %}S", "{% macro m(y=E) %}S{% endmacro %}", "{% include 'f' %}",
    "{% with secret = range %}S{% endwith %}", "{% filter upper %}S{% endfilter %}", "{% set y %}S{% endset %}",
]  # fmt: skip


def generated(dice, text="S"):
    for mark, choices in (("S", STATEMENTS), ("E", EXPRESSIONS), ("X", VALUES)):
        while mark in text:
            text = text.replace(mark, dice.choice(choices if len(text) < 200 else choices[:3]), 1)
    return text


def renders(text, names):
    return bool(render_all("shop", SECRETS, [("f", text, names)])[0])


@pytest.mark.slow
def test_template_analysis_agrees_with_the_renderer(count=600):
    dice, denied, needed = random.Random(1), 0, 0
    for text in (generated(dice) for _ in range(count)):
        try:
            always = find_secrets(text).required
        except ValueError:
            denied += 1
            assert not renders(text, list(SECRETS)), text
            continue
        for name in always:
            needed += 1
            assert not renders(text, [each for each in SECRETS if not each.endswith(name)]), text
    assert denied > count / 10 and needed > count / 10


def with_template(text):
    rules = [{"path": "f", "format": "template", "template": text}]
    return pod({"raftsafe.io/render": json.dumps(rules)})


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a\n{% if %}", "line 2: Expected an expression"),
        ("{{ secret('Db') }}", "'shop/Db' is not a valid secret name"),
        ("\ud800", "is not a character"),
    ],
)
def test_template_denial_gives_the_location_and_cause(text, cause):
    assert cause in denial(with_template(text))


def test_no_template_is_evaluated_or_parsed_without_a_bound():
    assert ask(with_template("{{ 9 ** (9 ** 99) }}"))["allowed"]
    assert ask(with_template("{{ " + "(" * 5000 + "1" + ")" * 5000 + " }}"))["allowed"]
    assert "too large to be checked" in ask(with_template("{{" * 20_000))["warnings"][0]


def test_a_nul_character_is_denied():
    assert "NUL" in denial(pod({"raftsafe.io/render": "a=env\0"}))
