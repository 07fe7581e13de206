from raftsafe.node.delivery.indexes import MAX_GRANTS_IN_TUPLE, GrantIndex, MultiMap, WideGrants


def test_index_finds_the_secrets_granted_to_a_workload():
    index = GrantIndex()
    index.put("a/exact", ("shop/web",))
    index.put("a/namespace", ("shop/*",))
    index.put("a/account", ("*/web",))
    index.put("a/all", ("*/*", "shop/web"))
    index.put("a/none", ())
    assert index.granted_names("shop", "web") == {"a/exact", "a/namespace", "a/account", "a/all"}
    assert index.granted_names("shop", "db") == {"a/namespace", "a/all"}
    assert index.granted_names("x", "y") == {"a/all"}
    assert len(index) == 4 and "a/none" not in set(index)


def test_put_replaces_or_removes_grants():
    index = GrantIndex()
    index.put("a/b", ("n/s", "n/t"))
    index.put("a/b", ("n/t", "n/u"))
    assert index.granted_names("n", "s") == set() and index.granted_names("n", "t") == index.granted_names(
        "n", "u"
    ) == {"a/b"}
    index.put("a/b", ())
    assert index.granted_names("n", "t") == set() and len(index) == 0 and index.grants_of("a/b") == ()


def test_index_keeps_the_newest_of_equal_tuples():
    index = GrantIndex()
    first, second = (tuple(f"n/{account}" for account in "st") for _ in range(2))
    assert first is not second
    index.put("a/b", first)
    index.put("a/b", second)
    assert index.grants_of("a/b") is second


def test_duplicate_grant_is_indexed_once():
    index = GrantIndex()
    index.put("a/b", ("n/s", "n/s"))
    index.put("a/b", ("n/s",))
    assert index.granted_names("n", "s") == {"a/b"}
    index.put("a/b", ())
    assert index.granted_names("n", "s") == set()


def test_multimap_removes_keys_without_members():
    members: MultiMap[int] = MultiMap()
    members.add("a", 1)
    members.add("a", 2)
    members.remove("a", 1)
    members.remove("a", 3)
    members.remove("b", 1)
    assert members.members_of(("a", "b")) == {2} and len(members) == 1
    members.remove("a", 2)
    assert len(members) == 0


def test_long_grant_list_is_cached_for_its_own_tuple_only():
    wide = WideGrants()
    short = tuple(f"n/{i}" for i in range(MAX_GRANTS_IN_TUPLE))
    first = (*short, "n/x")
    second = (*short, "n/y")
    assert wide.as_set("a/b", short) is None
    made = wide.as_set("a/b", first)
    assert made == frozenset(first) and wide.as_set("a/b", first) is made
    assert wide.as_set("a/b", second) == frozenset(second)
    wide.drop("a/b")
    assert wide.as_set("a/b", first) == frozenset(first)
