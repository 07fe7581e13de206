"""Which members may still have a retired key."""

from raftsafe.node.keys.key_status import data_key_leftovers, identity_key_leftovers

MEMBERS = {
    "done": {"keys": 4, "stored": 4, "erased": 90},
    "at-work": {"keys": 4, "stored": 3, "erased": 89},
    "silent": {},
    "away": {},
}
CONNECTED = MEMBERS.keys() - {"away"}


def test_data_key_counts_as_erased_only_on_members_that_announce_it():
    assert data_key_leftovers(MEMBERS, CONNECTED, 90) == [
        ("at-work has not erased it from its volume yet", True),
        ("away is not connected", False),
        ("silent has not erased it from its volume yet", True),
    ]


def test_identity_key_counts_as_erased_once_the_directory_is_rewritten():
    assert [each.reason.split()[0] for each in identity_key_leftovers(MEMBERS, CONNECTED, 4)] == [
        "at-work",
        "away",
        "silent",
    ]
