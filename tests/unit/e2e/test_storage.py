"""Which volumes a run uses, for each way in which a cluster can provide them."""

from typing import Any

import pytest

from ...e2e.storage import BY_HAND, DEFAULT, UnfitError, choose, free, keeper, quantity

Document = dict[str, Any]


def volume(name: str = "v", storage: str = "5Gi", phase: str = "Available", **spec: Any) -> Document:
    given = {"capacity": {"storage": storage}, "accessModes": ["ReadWriteOnce"], **spec}
    return {"metadata": {"name": name}, "spec": given, "status": {"phase": phase}}


def storage_class(name: str, provisioner: str = "example.com/disks", default: bool = False) -> Document:
    return {"metadata": {"name": name, "annotations": {DEFAULT: str(default).lower()}}, "provisioner": provisioner}


BARE = [volume() for _ in range(4)]
MANUAL = [volume(storageClassName="manual") for _ in range(6)]


@pytest.mark.parametrize(
    ("asked", "classes", "volumes", "options", "room"),
    [
        (None, [], [], ("--ephemeral",), 0),
        (None, [], BARE[:2], ("--ephemeral",), 0),
        (None, [], BARE, ("--storage-class", "", "--storage-size", "1024Mi"), 4),
        (None, [], BARE + MANUAL, ("--storage-class", "manual", "--storage-size", "1024Mi"), 6),
        (None, [storage_class("d", default=True)], [], ("--storage-class", "d", "--storage-size", "1Gi"), 9),
        (None, [storage_class("d")], [], ("--ephemeral",), 0),
        (None, [storage_class("d", default=True)], BARE, ("--storage-class", ""), 4),
        (None, [storage_class("manual", BY_HAND, True)], MANUAL, ("--storage-class", "manual"), 6),
        ("", [storage_class("d", default=True)], BARE, ("--storage-class", ""), 4),
        ("d", [storage_class("d")], [], ("--storage-class", "d"), 9),
        (None, [], [volume(storage="500Mi"), *BARE], ("--storage-class", "", "--storage-size", "500Mi"), 5),
    ],
)
def test_what_is_used(
    asked: str | None, classes: list[Document], volumes: list[Document], options: tuple[str, ...], room: int
) -> None:
    found = choose(asked, 9, classes, volumes)
    assert found.options[: len(options)] == options
    assert found.room == room


def test_no_more_than_allowed_and_none_if_so() -> None:
    assert choose(None, 3, [], MANUAL).room == 3
    assert choose("manual", 0, [], MANUAL).options == ("--ephemeral",)


def test_what_was_asked_for_and_is_not_there_is_told() -> None:
    with pytest.raises(UnfitError, match="unbound are: 6 of manual"):
        choose("", 9, [], MANUAL)


@pytest.mark.parametrize(
    "wrong",
    [
        volume(phase="Bound"),
        volume(phase="Released"),
        volume(claimRef={"name": "kept for somebody"}),
        volume(accessModes=["ReadOnlyMany"]),
        volume(volumeMode="Block"),
    ],
)
def test_volumes_that_are_no_use(wrong: Document) -> None:
    assert free(volume()) and not free(wrong)


def test_quantities() -> None:
    assert [quantity(text) for text in ("1Ki", "2Gi", "3k", "4G", "5", "1e3")] == [1024, 2 << 30, 3000, 4 * 10**9, 5, 0]


def test_a_folder_is_looked_into_where_it_is() -> None:
    required = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "k", "operator": "In", "values": ["m"]}]}]}
    given = volume("long." * 20, local={"path": "/mnt/a"}, nodeAffinity={"required": required})
    made = keeper(given, "image", "e2e")
    assert made["spec"]["volumes"][0]["hostPath"]["path"] == "/mnt/a"
    assert made["spec"]["affinity"]["nodeAffinity"] == {"requiredDuringSchedulingIgnoredDuringExecution": required}
    assert len(made["metadata"]["name"]) <= 63 and made["metadata"]["name"][-1].isalnum()
    assert made["spec"]["containers"][0]["command"][-1] == "keep"
