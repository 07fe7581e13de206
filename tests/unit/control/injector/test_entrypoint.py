"""`raftsafe.io/entrypoint` gives the image's command to containers that need the launcher and set none."""

import json
import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.injector.entrypoint import ANY_CONTAINER, Entrypoint, mistakes, parse

from .webhook import ask, container, denial, injected, pod

WORDS = st.lists(st.text(st.characters(exclude_characters="\0", codec="utf-8"), min_size=1), min_size=1, max_size=4)
NAMES = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,5}[a-z0-9])?", fullmatch=True)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("/run.sh --mode=fast 'a; b'", {ANY_CONTAINER: (("/run.sh", "--mode=fast", "a; b"), ())}),
        ('["/run.sh"] ["nginx", "-g"]', {ANY_CONTAINER: (("/run.sh",), ("nginx", "-g"))}),
        ('null\n["nginx"]', {ANY_CONTAINER: ((), ("nginx",))}),
        ('web=["a"] null; worker=b\n', {"web": (("a",), ()), "worker": (("b",), ())}),
        ("nullmailer", {ANY_CONTAINER: (("nullmailer",), ())}),
        ("", {}),
    ],
)
def test_each_documented_form_is_understood(text, expected):
    assert parse(text) == expected


@pytest.mark.parametrize("text", ["[/run.sh]", "[1]", "null null", "web=", "a; b", "web=a; web=b", "'open", '["a"] b'])
def test_an_invalid_value_denies_the_pod_and_names_the_annotation(text):
    assert "annotation raftsafe.io/entrypoint must be" in denial(pod({"raftsafe.io/entrypoint": text}))


@given(st.dictionaries(NAMES, st.tuples(WORDS, WORDS), max_size=3))
def test_any_command_survives_as_json(commands):
    text = "; ".join(f"{name}={json.dumps(first)} {json.dumps(second)}" for name, (first, second) in commands.items())
    assert parse(text) == {name: Entrypoint(*map(tuple, parts)) for name, parts in commands.items()}


@given(WORDS)
def test_any_command_survives_with_shell_quotes(words):
    assert parse(f"web=/bin/run {shlex.join(words)}") == {"web": Entrypoint(("/bin/run", *words))}


@given(st.text("ab=;[]\"'\\ ,\nnul\0"))
def test_other_text_raises_only_value_errors(text):
    try:
        entrypoints = parse(text)
    except ValueError:
        return
    assert all(any((*each.command, *each.default_args)) for each in entrypoints.values())
    assert len(list(mistakes(text, ()))) <= len(entrypoints)


@pytest.mark.parametrize(("args", "rest"), [([], ["/run.sh", "$$(HOME)", "serve"]), (["-v"], ["/run.sh", "$$(HOME)"])])
def test_env_uses_it_and_the_pods_args_replace_the_images_cmd(args, rest):
    annotations = {"raftsafe.io/env": "db:*", "raftsafe.io/entrypoint": '["/run.sh", "$(HOME)"] ["serve"]'}
    web = container(injected(pod(annotations, containers=[{"name": "web", "image": "w", "args": args}])), "web")
    assert (web["command"][2:], web["args"]) == (rest, args)


def test_a_container_that_needs_no_launcher_keeps_its_images_command():
    assert "command" not in container(injected(pod({"raftsafe.io/entrypoint": "web=/run.sh; absent=/x"})), "web")


def test_one_command_is_not_used_for_different_images():
    containers = [{"name": "web", "image": "w"}, {"name": "proxy", "image": "p"}]
    message = denial(pod({"raftsafe.io/env": "db:*", "raftsafe.io/entrypoint": "/run.sh"}, containers=containers))
    assert message.endswith("write web=COMMAND; proxy=COMMAND")


def admitted(text):
    """Return what the launcher executes, and the warnings."""
    asked = pod({"raftsafe.io/env": "db:*", "raftsafe.io/entrypoint": text})
    return container(injected(asked), "web")["command"][2:], ask(asked).get("warnings", [])


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ('[""] ["nginx"]', ["nginx"]),
        ("/run.sh \\\n  --require-tls \\\r\n  --port 80\n", ["/run.sh", "--require-tls", "--port", "80"]),
        ("/run.sh 'a\\\nb' \"it's\\\n one\"", ["/run.sh", "a\\\nb", "it's one"]),
        ("""web='["/run.sh"] ["serve"]'""", ["/run.sh", "serve"]),
        ("sh -c '/migrate && /run.sh > log'", ["sh", "-c", "/migrate && /run.sh > log"]),
        ("/run.sh --set path=/a --to=a,b [::]:80", ["/run.sh", "--set", "path=/a", "--to=a,b", "[::]:80"]),
        ('["/run.sh", "&&", "a,"]', ["/run.sh", "&&", "a,"]),
        ("/other\nweb=/run.sh\nworker=/jobs", ["/run.sh"]),
    ],
)
def test_a_clear_command_runs_as_meant_without_a_warning(text, command):
    assert admitted(text) == (command, [])


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("web=/run.sh\n  --require-tls\n", "backslash"),
        ("web=/run.sh\n  tls=required\n", "backslash"),
        ("web=/migrate; /run.sh", "backslash"),
        ("/run.sh \\ --require-tls", "YAML"),
        ("web=/run.sh worker=/jobs", "semicolon"),
        ("web=/run.sh --verbose worker=/jobs", "semicolon"),
        ("web=/run.sh, worker=/jobs", "semicolon"),
        ("web=/run.sh,\nworker=/jobs", "semicolon"),
        ("web: /run.sh", "not a program"),
        ("- /run.sh", "not a program"),
        ("MODE=fast /run.sh", "not a program"),
        ("web=OUTPUT", "not a program"),
        ('["/run.sh serve"]', "not a program"),
        ('{"Entrypoint":["/run.sh"],"Cmd":["serve"]}', "not a program"),
        ('ENTRYPOINT ["/run.sh"]', "arrays"),
        ('/run.sh ["serve"]', "arrays"),
        ("/run.sh null", "arrays"),
        ("/migrate && /run.sh", "sh -c"),
        ("/run.sh --port $PORT", "sh -c"),
        ("/run.sh # from the image", "sh -c"),
    ],
)
def test_a_near_miss_is_denied(text, advice):
    message = denial(pod({"raftsafe.io/env": "db:*", "raftsafe.io/entrypoint": text}))
    assert "annotation raftsafe.io/entrypoint: " in message and advice in message
