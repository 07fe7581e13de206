import pytest

from raftsafe.node.delivery import policy


@pytest.mark.parametrize("grant", ["shop/web", "shop/*", "*/web", "*/*"])
def test_grant_matches_by_whole_parts_or_a_star(make_record, grant):
    assert policy.check_access(make_record("a/b", grants=(grant,)), "shop", "web", 0) == policy.Allowed()


@pytest.mark.parametrize(
    "grant",
    ["", "*", "/", "shop", "shop/", "/web", "sho*/web", "shop/w*", "shop/web/", "SHOP/web", "shop/web ", "**/web",
     "shop/webx", "other/web", "shop/other", "shop/?eb"],
)  # fmt: skip
def test_other_grants_do_not_match(make_record, grant):
    assert policy.check_access(make_record("a/b", grants=(grant,)), "shop", "web", 0) == policy.Denied("not_granted")


def test_nothing_is_granted_by_default_not_even_to_the_own_namespace(make_record):
    assert policy.check_access(make_record("shop/db"), "shop", "web", 0) == policy.Denied("not_granted")


@pytest.mark.parametrize("identity", [("*", "web"), ("shop", "*"), ("shop/web", ""), ("", "shop/web"), ("*", "*")])
def test_identity_with_pattern_characters_matches_only_the_global_grant(make_record, identity):
    grants = ("*/web", "shop/*", "shop/web", "/shop/web", "shop/web/")
    assert policy.check_access(make_record("a/b", grants=grants), *identity, 0) == policy.Denied("not_granted")


def test_missing_secret_is_denied_as_not_found():
    assert policy.check_access(None, "shop", "web", 0) == policy.Denied("not_found")


def test_window_is_half_open(make_record):
    record = make_record("a/b", grants=("*/*",), not_before_ms=10, expires_ms=20)
    answers = {at: policy.check_access(record, "n", "s", at) for at in (9, 10, 19, 20)}
    assert answers == {
        9: policy.Denied("not_yet_valid"),
        10: policy.Allowed(),
        19: policy.Allowed(),
        20: policy.Denied("expired"),
    }


def test_workload_without_a_grant_learns_nothing_about_the_state(make_record):
    for state in ({"deleted": True}, {"not_before_ms": 10}, {"expires_ms": 0}):
        assert policy.check_access(make_record("a/b", **state), "n", "s", 5) == policy.Denied("not_granted")


def test_deleted_comes_before_validity(make_record):
    record = make_record("a/b", grants=("n/s",), deleted=True, not_before_ms=10)
    assert policy.check_access(record, "n", "s", 5) == policy.Denied("deleted")


def test_a_set_of_the_grants_decides_as_the_tuple_does(make_record):
    record = make_record("a/b", grants=("n/s",))
    assert policy.check_access(record, "n", "s", 5, frozenset(record.grants)) == policy.Allowed()
    assert policy.check_access(record, "n", "t", 5, frozenset(record.grants)) == policy.Denied("not_granted")


def test_next_change_is_the_next_window_boundary(make_record):
    record = make_record("a/b", grants=("*/*",), not_before_ms=10, expires_ms=20)
    assert [policy.next_change_ms(record, at) for at in (0, 9, 10, 19, 20, 99)] == [10, 10, 20, 20, None, None]
    assert policy.next_change_ms(make_record("a/b"), 0) is None
    assert policy.next_change_ms(make_record("a/b", deleted=True, expires_ms=9), 0) is None
    assert policy.next_change_ms(None, 0) is None


def test_next_change_is_exactly_when_the_answer_changes(make_record):
    record = make_record("a/b", grants=("*/*",), not_before_ms=7, expires_ms=13)
    for now in range(20):
        answer, upcoming = policy.check_access(record, "n", "s", now), policy.next_change_ms(record, now)
        changes = [at for at in range(now + 1, 20) if policy.check_access(record, "n", "s", at) != answer]
        assert upcoming == (changes[0] if changes else None)


@pytest.mark.parametrize("account", ["granted", "other"])
def test_a_decision_cannot_be_used_as_a_boolean(make_record, account):
    decision = policy.check_access(make_record("a/b", grants=("n/granted",)), "n", account, 0)
    with pytest.raises(TypeError, match="no truth value"):
        bool(decision)


@pytest.mark.parametrize("result", [None, "", True])
def test_nothing_is_sent_if_the_policy_returns_no_decision(world, monkeypatch, result):
    world.source.put("shop/db", b"v", grants=("shop/web",))
    subscriber = world.join()
    monkeypatch.setattr(policy, "check_access", lambda *_: result)
    with pytest.raises(AttributeError):
        world.run()
    assert world.frames[subscriber] == [] and world.opener.opened == []
