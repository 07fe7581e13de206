"""What templates may contain. No error message includes a secret value."""

import subprocess
import sys

import jinja2
import msgpack
import pytest

from raftsafe.sidecar.render import template as module
from raftsafe.sidecar.render import values
from raftsafe.sidecar.render.template import render_all
from raftsafe.sidecar.settings.render_rules import FILTERS

SECRETS = {
    "shop/db": {"user": b"u", "password": b"canary-1"},
    "shop/key": {"value": b"canary-2"},
    "other/bin": {"value": b"\xff\0"},
}


def rendered(text, names=("shop/db", "shop/key", "other/bin")):
    found, dropped, failed = render_all("shop", SECRETS, [("f.conf", text, list(names))])
    assert not dropped
    return failed.get("f.conf") or found["f.conf"].decode()


@pytest.mark.parametrize(
    "text",
    [
        "{{ secret('gone') }}", "{{ secret('shop/gone', 'x') }}", "{{ secrets['shop/gone'].value }}",
        "{{ secrets.get('shop/gone').value }}", "{{ secrets['shop/gone']['value'] }}",
        "{% if secrets['shop/gone'] is defined %}{% endif %}{{ missing }}",
    ],
)  # fmt: skip
def test_template_that_requests_a_removed_secret_is_dropped_and_others_render(text):
    templates = [("f", text, ["shop/db"]), ("g", "{{ secret('db', 'user') }}", ["shop/db"])]
    assert render_all("shop", SECRETS, templates, ["shop/gone"]) == ({"g": b"u"}, {"f": "shop/gone"}, {})
    found, dropped, failed = render_all("shop", SECRETS, templates)
    assert not dropped and failed["f"].startswith("f: "), "a name that never was there is a mistake"
    assert found == {"g": b"u"}, "the others are made all the same, for who may use them"


@pytest.mark.parametrize(
    ("text", "made"),
    [
        ("{% if 'shop/gone' in secrets %}x{% endif %}", b""),
        ("{{ secrets.get('shop/gone', {}).value | default('none') }}", b"none"),
        ("{{ secrets | length }}", b"1"),
    ],
)
def test_template_can_tolerate_a_removed_secret(text, made):
    assert render_all("shop", SECRETS, [("f", text, ["shop/db"])], ["shop/gone"]) == ({"f": made}, {}, {})


def test_failure_before_requesting_a_removed_secret_is_a_template_error():
    _, dropped, failed = render_all("shop", SECRETS, [("f", "{{ missing }}{{ secret('gone') }}", [])], ["shop/gone"])
    assert not dropped and "'missing' is undefined" in failed["f"]


def test_template_cannot_read_the_names_of_removed_secrets():
    assert "the sandbox forbids it" in rendered("{{ secrets._removed }}")


@pytest.mark.parametrize(
    ("text", "made"),
    [
        ("{{ secret('db', 'user') }}\n", "u\n"),
        ("{{ secret('shop/key') }}", "canary-2"),
        ("{{ secrets['shop/db'].user }}", "u"),
        ("{% for name, fields in secrets | dictsort %}{{ name }} {% endfor %}", "other/bin shop/db shop/key "),
        ("{{ secret('other/bin') | b64encode }} {{ secret('key') | b64encode }}", "/wA= Y2FuYXJ5LTI="),
        ("{{ \"it's\" | sh }} {{ 'no' | yaml }} {{ 'a\"' | json }} {{ 'a=b' | properties }}", "'it'\\''s' \"no\" \"a\\\"\" a\\=b"),
        ("<{{ '<&>' }}>", "<<&>>"),
    ],
)  # fmt: skip
def test_template_renders_the_expected_text(text, made):
    assert rendered(text) == made


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("a\n{{ missing }}", "line 2: something is undefined: 'missing' is undefined"),
        ("{{ secrets.shop.db }}", "line 1: something is undefined: 'raftsafe.sidecar.render.template.Visible object' has no attribute 'shop'"),
        ("{{ secret('nope') }}", "line 1: a value is missing or has the wrong type: there is no secret nope"),
        ("\n\n{{ secret('db', 'x') }}", "line 3: a value is missing or has the wrong type: db has no field x"),
        ("{{ secret('other/bin') }}", "a value is not UTF-8 text; use the filter b64encode"),
        ("{% if %}", "line 1: syntax: Expected an expression, got 'end of statement block'"),
        ("{{ 'a' | nofilter }}", "line 1: syntax: No filter named 'nofilter'."),
        ("{{ ''.__class__ }}", "line 1: the sandbox forbids it"),
        ("{{ secret.__globals__ }}", "line 1: something is undefined"),
        ("{{ secret._secrets }}", "line 1: the sandbox forbids it"),
        ("{{ secrets.update({}) }}", "line 1: the sandbox forbids it"),
        ("{{ range(1000000) }}", "OverflowError"),
        ("{% include '/etc/passwd' %}", "line 1: TypeError"),
        ("{% import 'os' as os %}", "line 1: TypeError"),
        ("{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}", "it recurses without end"),
        ("{{ secrets | tojson }}", "a value is not UTF-8 text; use the filter b64encode"),
        ("{{ secret }}{{ [secret] | tojson }}", values.NOT_DATA),
    ],
)  # fmt: skip
def test_error_includes_the_template_line(text, error):
    said = rendered(text)
    assert said.startswith("f.conf: ") and error in said, said


TEXT_FORMS = [
    "X", "X|json", "X|sh", "X|yaml", "X|properties", "X|trim", "X|upper", "X|string", "X|replace('a','b')", "[X]|join",
    "X|join", "'%s'|format(X)", "'{}'.format(X)", "'%s' % X", "'x' ~ X", "'x' + X", "X + 'x'", "X + X", "X * 2", "X[1:]|json",
    "X.strip()|json", "X.split() ~ ''", "X.split()|join", "X|tojson", "[X]|tojson", "X|urlencode", "X|indent", "X|wordwrap",
    "[X]|map('upper')|join", "X|default('a')|e", "{'a': X}",
]  # fmt: skip


@pytest.mark.parametrize("form", TEXT_FORMS)
def test_field_is_written_as_text_or_refused_with_a_hint(form):
    """Python's b'...' is in no file, whatever comes before the value is written."""
    secrets = {"shop/latin": {"value": b"gr\374n"}, "shop/text": {"value": "gr\u00fcn".encode()}}
    templates = [
        (name, "{{ " + form.replace("X", f"secret('{name}')") + " }}", list(secrets)) for name in ("latin", "text")
    ]
    found, _, failed = render_all("shop", secrets, templates)
    said = "latin: line 1: a value is missing or has the wrong type: a value is not UTF-8 text; use the filter b64encode, or bytes"
    assert failed == {"latin": said}
    written = found["text"].decode().lower()
    for escaped in ("\\u00fc", "\\xfc", "%c3%bc"):
        written = written.replace(escaped, "\u00fc")
    assert "r\u00fcn" in written and "b'" not in written


def test_filter_list_for_admission_matches_the_sandbox():
    assert module.create_sandbox().filters.keys() - jinja2.Environment().filters.keys() == set(FILTERS)


@pytest.mark.parametrize("value", ["secret", "secrets.items"])
@pytest.mark.parametrize("name", ["json", "sh", "yaml", "properties", "b64encode"])
def test_a_quoting_filter_takes_no_objects(name, value):
    assert (values.NOT_SCALAR if name == "b64encode" else values.NOT_DATA) in rendered(f"{{{{ {value}|{name} }}}}")
    assert rendered("{{ 5|json }} {{ 1.5|yaml }} {{ secret('key')|length|sh }}") == '"5" "1.5" 8'


@pytest.mark.parametrize(
    ("text", "made"),
    [
        ("{% set c = secret('json')|fromjson %}{{ c.a[1] }} {{ c.n }} {{ c.n|json }} {{ c.t|tojson }}", 'x 1.10 "1.10" true'),
        ("{{ secret('json')|fromjson|tojson }}", '{"a": [1, "x"], "n": 1.1, "t": true}'),
        ("{{ secret('json')|percentencode }}", "%7B%22a%22%3A%5B1%2C%22x%22%5D%2C%22n%22%3A1.10%2C%22t%22%3Atrue%7D"),
        ("{{ '/a b+\u00fc~'|percentencode }} {{ secret('bin')|percentencode }}", "%2Fa%20b%2B%C3%BC~ %FF%00a"),
        ("{{ 'w7w='|b64decode }} {{ 'w7w'|b64decode }} {{ 'w7\nw=\n'|b64decode }}", "\u00fc \u00fc \u00fc"),
        ("{{ '_wBh'|b64decode == secret('bin') }} {{ '/wBh'|b64decode|b64encode }}", "True /wBh"),
        ("{{ 'x'|b64decode }}", "f: line 1: a value is missing or has the wrong type: a value is not base64"),
        ("{{ 'a*b='|b64decode }}", "f: line 1: a value is missing or has the wrong type: a value is not base64"),
        ("{{ 'canary'|fromjson }}", "f: line 1: a value is missing or has the wrong type: a value is not JSON"),
        ("{{ secret('bin')|fromjson }}", f"f: line 1: a value is missing or has the wrong type: {module.NOT_TEXT}"),
        ("{{ secret('bin')|bytes|json }}", f"f: line 1: a value is missing or has the wrong type: {module.NOT_TEXT}"),
        ("{{ (secret('bin')|bytes ~ 'x')|json }}", f"f: line 1: a value is missing or has the wrong type: {module.NOT_TEXT}"),
    ],
)  # fmt: skip
def test_encoding_and_decoding_filters_give_the_expected_text(text, made):
    secrets = {"shop/json": {"value": b'{"a":[1,"x"],"n":1.10,"t":true}'}, "shop/bin": {"value": b"\xff\0a"}}
    found, _, failed = render_all("shop", secrets, [("f", text, list(secrets))])
    assert (failed.get("f") or found["f"].decode()) == made


def test_bytes_are_written_as_they_are():
    found, _, _ = render_all("shop", SECRETS, [("f", "<{{ secret('other/bin')|bytes }}>", ["other/bin"])])
    assert found == {"f": b"<\xff\0>"}


def test_binary_value_supports_bytes_operations():
    text = (
        "{{ b.hex() }} {{ b|length }} {{ b.decode('latin-1') }} {% for x in b %}{{ '%02x' % x }}{% endfor %} {{ b[0] }}"
    )
    assert rendered("{% set b = secret('other/bin') %}" + text) == "ff00 2 \u00ff\0 ff00 255"
    assert rendered("{{ 'a'.encode().hex() }} {{ 'a'.encode('utf-16-le')|b64encode }}") == "61 YQA="


@pytest.mark.parametrize(
    "text",
    [
        "{{ secrets[secret('key')] }}", "{{ secret(secret('key')) }}", "{{ secret('db', secret('key')) }}",
        "{{ secret('key') | attr(secret('db', 'password')) | upper }}", "{{ ''[secret('key')].x }}",
        "{{ secret('key').format(1)[secret('key')]() }}", "{{ '%d' % secret('key') }}", "{{ secret('key')() }}",
        "{{ secrets['shop/key'].value / 2 }}", "{{ [1][secret('key')] }}", "{{ secret('key') | round }}",
    ],
)  # fmt: skip
def test_error_never_contains_a_value(text):
    said = rendered(text)
    assert said.startswith("f.conf: ") and "canary" not in said, said


def test_a_template_sees_only_what_it_names():
    assert "Visible object' has no attribute" in rendered("{{ secrets['shop/key'].value }}", ["shop/db"])
    assert "there is no secret key" in rendered("{{ secret('key') }}", ["shop/db"])


def test_too_much_output_is_an_error():
    assert rendered("{% for n in range(99999) %}{{ 'x' * 100 }}{% endfor %}").endswith("output exceeds 1048576 bytes")


def child(text, secrets=SECRETS):
    request = msgpack.packb(["shop", secrets, [["f.conf", text, list(secrets)]], []])
    return subprocess.run(
        [sys.executable, "-m", "raftsafe.sidecar.render.template"], input=request, capture_output=True, check=False
    )


def test_child_process_renders_templates():
    assert msgpack.unpackb(child("{{ secret('key') }}").stdout) == [{"f.conf": b"canary-2"}, {}, {}]


@pytest.mark.parametrize(
    "text", ["{{ 'a' * 999999999 }}", "{{ '%999999999d' % 1 }}", "{{ ('x' * 99999).replace('x', 'y' * 99999) }}"]
)
def test_child_process_is_limited_in_memory(text):
    [found, _, failed] = msgpack.unpackb(child(text).stdout)
    assert found == {} and "too much memory" in failed["f.conf"]


def test_large_template_is_rendered_by_a_python_that_was_built_for_old_systems():
    code = "import mmap, raftsafe.sidecar.render.template as t; vars(mmap).pop('MADV_FREE', None); t.main()"
    request = msgpack.packb(["shop", SECRETS, [["f", "{{ (secret('key') * 2000000) | length }}", ["shop/key"]]], []])
    output = subprocess.check_output([sys.executable, "-c", code], input=request)
    assert msgpack.unpackb(output) == [{"f": b"16000000"}, {}, {}]


@pytest.mark.slow
def test_child_process_is_limited_in_cpu_time():
    done = child("{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}")
    assert done.returncode < 0 and done.stdout == b""


def test_child_process_can_render_the_largest_set():
    secrets = {f"shop/s{n}": {"value": b"x" * (1 << 20)} for n in range(32)}
    assert msgpack.unpackb(child("{{ secrets | length }}", secrets).stdout) == [{"f.conf": b"32"}, {}, {}]


def test_error_without_jinja2_names_the_package_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "jinja2", None)
    assert "install raftsafe[template]" in rendered("x")


def test_sidecar_does_not_import_jinja2():
    code = "import sys, raftsafe.sidecar.client\nprint({'jinja2', 'http.client', 'subprocess', 'raftsafe.sidecar.render.template'} & set(sys.modules))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    assert done.stdout in ("set()\n", "{'subprocess'}\n"), "asyncio imports subprocess itself"


def test_error_repeats_only_words_from_the_template():
    assert module.is_safe_to_show("'user' is undefined", "{{ user }}")
    assert not module.is_safe_to_show("'hunter2' is undefined", "{{ user }}")


@pytest.mark.parametrize("value", ["!!??$$", "user!!", "$$.user", "'\"'", "user-user", "(user)!", "\u00ff\u00b6"])
@pytest.mark.parametrize("text", ["{{ secrets['shop/user'][secret('user')] }}", "{{ secret(secret('user')) }}"])
def test_value_of_only_punctuation_is_not_repeated_in_an_error(text, value):
    secrets = {"shop/user": {"value": value.encode()}}
    _, _, failed = module.render_all("shop", secrets, [("f", text, ["shop/user"])])
    assert failed["f"] and value not in failed["f"]


def test_oom_score_is_raised_before_inspection_is_blocked():
    code = (
        "from raftsafe.sidecar import memory\nfrom raftsafe.sidecar.render import template\n"
        "memory.block_inspection = lambda: print(open('/proc/self/oom_score_adj').read())\n"
        "template.resource.setrlimit = lambda *_: None\ntemplate.confine(0)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    assert done.stdout.strip() == "1000"


@pytest.mark.parametrize(
    "lookup",
    [
        "secret(X)", "secret('db', X)", "secret(name=X)", "secret(X, 'a')", "secrets[X].a", "secrets['shop/db'][X]",
        "[][X|length]", "{}|attr(X)", "[{}]|map(attribute=X)|join", "('{0.' ~ X ~ '}').format({})",
        "('{0[' ~ X ~ ']}').format({})", "[{}]|sort(attribute=X)|map(attribute=X)|first", "[secret][0](X)",
    ],
)  # fmt: skip
@pytest.mark.parametrize("part", ["", "[0]"])
def test_error_of_a_computed_lookup_is_the_same_for_every_value(lookup, part):
    text = "{# m 1 22 upstream #}{% set found = " + lookup.replace("X", f"secret('db'){part}") + " %}\n{{ found }}"
    errors = {
        render_all("shop", {"shop/db": {"value": value}}, [("f", text, ["shop/db"])])[2]["f"]
        for value in (b"m", b"upstream", b"found", b"a", b"secret", b"Zq8", b"w" * 22)
    }
    assert len(errors) == 1, errors
