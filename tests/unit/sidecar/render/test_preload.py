"""The template process imports nothing under a memory limit, where an import could be cut short."""

import subprocess
import sys

import msgpack
import pytest

from raftsafe.sidecar.render import template

OBSERVED_PROCESS = """
import resource, sys
from raftsafe.sidecar.render import template

limits = []

def on_event(event, arguments):
    if event == "resource.setrlimit" and arguments[0] in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
        limits.append(arguments[0])

class Finder:
    def find_spec(name, path, target=None):
        if limits:
            print(name, file=sys.stderr)

sys.addaudithook(on_event)
sys.meta_path.insert(0, Finder)
template.main()
assert limits
"""


def render(*texts):
    """Return the contents, the errors, and the modules that were looked for under a limit."""
    sources = [[f"f{number}", text, ["shop/db"]] for number, text in enumerate(texts)]
    request = msgpack.packb(["shop", {"shop/db": {"value": "<b>é &amp; x</b>".encode()}}, sources, []])
    done = subprocess.run([sys.executable, "-c", OBSERVED_PROCESS], input=request, capture_output=True, check=True)
    contents, _, failed = msgpack.unpackb(done.stdout)
    return contents, failed, done.stderr.decode().split()


def test_no_filter_or_test_imports_anything():
    sandbox = template.create_sandbox()
    values = ("secret('db')", "[secret('db')]", "secrets", "1.5")
    uses = [f"| {name}" for name in sandbox.filters] + [f"is {name}" for name in sandbox.tests if name.isidentifier()]
    contents, failed, imported = render(*(f"{{{{ {value} {use} }}}}" for value in values for use in uses))
    assert contents and failed
    assert imported == []


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (r"{{ '\N{DIGIT ONE}' }}", "1"),
        (r"{{ '\d' }}", r"\d"),
        ("{% set é = 1 %}{{ é }}", "1"),
        ("{{ lipsum(1) is string }}", "True"),
        ("{{ '{:n}'.format(1) }}", "1"),
        ("{{ (secret('db') | e).unescape() }}", "<b>é &amp; x</b>"),
        ("{{ (secret('db') * 1000000) | length }}", "16000000"),
        ("{{ 'é'.encode('cp1252').hex() }}", "e9"),
        ("{{ 'é'.encode('idna') }}", "xn--9ca"),
        ("{{ 'é'.encode('ascii', 'namereplace') }}", r"\N{LATIN SMALL LETTER E WITH ACUTE}"),
        ("{{ ('gqA=' | b64decode)['decode']('shift_jis') }}", "あ"),
    ],
)
def test_valid_template_imports_nothing(text, expected):
    assert render(text) == ({"f0": expected.encode()}, {}, [])


@pytest.mark.parametrize(
    "text",
    [
        "{{ 'a' * 999999999 }}",
        "{{ (10 ** 9999) // (secret('db') | length) ** 5000 }}",
        "{{ secret('db').absent }}",
        "{{ secret('db').__class__ }}",
        "{% macro again() %}{{ again() }}{% endmacro %}{{ again() }}",
        "{% if %}",
    ],
)
def test_failing_template_imports_nothing(text):
    _, failed, imported = render(text)
    assert list(failed) == ["f0"]
    assert imported == []
