"""Staging and production move to the store from one folder, and neither's move changes what the other runs with."""

from .outcomes import assert_passed
from .release import Release, Source
from .shop import Shop


def move(release: Release, options: str = "") -> str:
    """Run `safe move`, and return the upgrade that it prints."""
    said = release.ci.must(f"safe move {release.secret} {options} -- {release.upgrade()}")
    (line,) = (each for each in said.splitlines() if each.startswith("next: "))
    return line.removeprefix("next: ")


def change_key(release: Release) -> str:
    key = release.right_key()
    assert_passed(release.put(key))
    release.wait_until_all_have(key)
    return key


def assert_upgrade_gives_all(release: Release, upgrade: str, key: str) -> None:
    """Deploy a new build, so that every kind of process starts again."""
    starts_with_first_key = release.reach(release.first_key)
    release.ci.must(f"{upgrade} --set build=2")
    release.run_report()
    release.wait_until_all_have(key)
    assert set(release.reach(key)) == {"web", "worker", "report", "migration"}
    assert release.reach(release.first_key) == starts_with_first_key
    assert release.keys_seen() == {release.first_key, key}


def test_staging_moves_back_and_every_process_keeps_its_own_current_key(shop: Shop) -> None:
    staging = shop.release("staging")
    production = shop.release("production")
    staging.install(Source.KUBERNETES)
    production.install(Source.KUBERNETES)
    shop.ci.bind(staging.namespace, "raftsafe-revealer")
    staging.values["existingSecret"] = "payments"  # production's chart goes on writing its first key

    with (
        staging.measured("staging moves and returns") as in_staging,
        production.measured("production moves") as in_production,
    ):
        shop.ci.must(move(staging))
        upgrade_production = move(production)
        shop.ci.must(upgrade_production)
        staging_key = change_key(staging)
        production_key = change_key(production)

        said = shop.ci.must(f"safe move {staging.secret} -- {staging.upgrade()}")
        _, _, deletion = said.partition("can be deleted now: ")
        assert deletion, said
        shop.ci.must(deletion)

        assert_upgrade_gives_all(staging, move(staging, "--back"), staging_key)
        assert_upgrade_gives_all(production, upgrade_production, production_key)

    assert not any("initContainers" in pod["spec"] for pod in staging.pods_with(staging_key))
    assert not in_staging.failures
    assert not in_production.failures
