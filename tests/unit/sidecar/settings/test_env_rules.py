"""Parsing SAFE_ENV. Each invalid value gets a one-line error with the reason."""

import pytest

from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.environment import SettingsError, load

from .environment import GOOD


def files(text):
    return {container: (rule.path, rule.secrets) for container, rule in render_rules.parse_env(text).items()}


def test_variables_apply_to_all_containers_or_to_named_ones():
    assert files("") == {} == files(" ; \n")
    assert files("db, other/api\nmail") == {"": (".environ", ("db", "other/api", "mail"))}
    assert files("web = db,other/api,db; worker=queue\nweb=mail;") == {
        "web": (".environ-web", ("db", "other/api", "mail")),
        "worker": (".environ-worker", ("queue",)),
    }


@pytest.mark.parametrize(
    "text",
    [
        "Web=db",
        "=db",
        "web=",
        "db; worker=queue",
        "a/b/c",
        "../db",
        "web: db",
        "web=db=x",
        "db,,Db",
        "web=\0",
        "true!",
        "db:",
        ":url",
        "db:* as X",
        "db:url as",
        "db:url as a b",
        "db:url as A=B",
        "db:a/b",
        "db:a as X, db:b as X",
        "db:url, mail:url",
        "DATABASE_URL=db:url",
        "db as X as Y",
        "Db:*",
    ],
)
def test_invalid_value_is_a_one_line_error(text):
    with pytest.raises(SettingsError, match=r"^SAFE_ENV: ") as caught:
        load({**GOOD, "SAFE_ENV": text})
    assert "\n" not in str(caught.value)


def test_error_for_an_assignment_shows_the_correct_form():
    with pytest.raises(ValueError, match="write SECRET:FIELD as NAME"):
        render_rules.parse_env("DATABASE_URL=db:url")


def test_a_rule_without_fields_has_the_checksum_of_earlier_releases():
    """Otherwise a sidecar whose image is replaced rewrites its files and notifies the application."""
    assert repr(render_rules.parse_env("db")[""]) == (
        "RenderRule(path='.environ', format='environ', secrets=('db',), template='', template_file='', base64=False, "
        "mode=None)"
    )
    assert len({repr(render_rules.parse_env(text)) for text in ("db", "db:*", "db:a", "db:a as b")}) == 4


def test_variable_files_are_added_to_the_rendered_files():
    settings = load({**GOOD, "SAFE_ENV": "db", "SAFE_RENDER": "app.env=env"})
    assert [(rule.path, rule.format) for rule in settings.render] == [("app.env", "env"), (".environ", "environ")]
    with pytest.raises(SettingsError, match=r"'\.environ' is listed twice"):
        load({**GOOD, "SAFE_ENV": "db", "SAFE_RENDER": ".environ=env"})
    with pytest.raises(SettingsError, match="format 'environ' is not one of"):
        load({**GOOD, "SAFE_RENDER": "x=environ"})
