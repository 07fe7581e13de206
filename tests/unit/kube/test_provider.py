"""Refreshed tokens are written into a kubeconfig of any style, and nothing else changes."""

import json

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.kube.provider import with_tokens

TEXT = st.text(st.sampled_from("ab1 :#'\"\\é\n-{,"), max_size=8)
STYLES = [
    json.dumps,
    lambda document: json.dumps(document, indent=2, ensure_ascii=False),
    *(
        lambda document, options=options: yaml.safe_dump(document, allow_unicode=True, **options)
        for options in ({}, {"default_flow_style": True}, {"default_style": "|"}, {"default_style": "'"})
    ),
]


def document(config):
    users = [("öther", {"id-token": "theirs"}), ("me", config)]
    return {"users": [{"name": name, "user": {"auth-provider": {"config": each}}} for name, each in users], "z": 1}


@pytest.mark.extended
@given(st.dictionaries(st.sampled_from(["id-token", "a", "z"]), TEXT), TEXT, TEXT, st.sampled_from(STYLES))
def test_only_the_tokens_change(config, one, two, style):
    config, tokens = {**config, "refresh-token": "old"}, {"id-token": one, "refresh-token": two}
    assert yaml.safe_load(with_tokens(style(document(config)), "me", tokens)) == document(config | tokens)


def test_spelling_is_kept():
    text = (
        "users:\n- name: me # mine\n  user:\n    auth-provider:\n      config:\n        id-token:\n        a: '1e3'\n"
    )
    assert with_tokens(text, "me", {"id-token": "new"}) == text.replace("id-token:", 'id-token: "new"')


def test_a_user_that_is_gone_is_an_error():
    with pytest.raises(ValueError):
        with_tokens(json.dumps(document({})), "gone", {"id-token": "new"})
