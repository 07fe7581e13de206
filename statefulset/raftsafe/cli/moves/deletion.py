"""Decides whether the Kubernetes Secret of a moved release can be deleted. Pure.

An *obstacle* is a sentence that says why not, and what to do about it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from raftsafe.cli.doctor.moves import checks, leftovers, template_readers
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.moves.release import Release
from raftsafe.model import shell
from raftsafe.terminal import output


def writing_obstacles(name: str, release: Release, other_writer: str) -> Iterator[str]:
    """Yield what would bring the Secret back."""
    if release.secret(name):
        yield "the chart writes it; if the chart has a setting such as `existingSecret`, set that and repeat this"
    if other_writer:
        yield f"{other_writer} may create it again; remove it there, once nothing else needs it"


def reading_obstacles(name: str, release: Release, upgraded: Scene) -> Iterator[str]:
    """Yield what needs the Secret, now or after the upgrade."""
    now = replace(upgraded, manifests=())
    lasting_users = _users(name, upgraded)
    if lasting_users:
        titles = output.few(sorted(lasting_users), 5)
        yield f"it is needed by {titles}; move each to the store or to another Secret, or keep this one"
    users_until_upgrade = _users(name, now) - lasting_users
    if users_until_upgrade:
        titles = output.few(sorted(users_until_upgrade), 5)
        yield f"it is still read by {titles}; run the upgrade, and repeat this once the old pods are gone"

    live = [Workload(each) for each in now.live if each.template_path]
    moved = [each for each in (*live, *release.workloads) if name in each.replaced & each.referenced]
    for workload in filter(_lacks_ready_pods, moved):
        yield f"{workload.source.title} has pods that are not ready; see `safe rollout status {name}`"
    for finding in template_readers.still_reading(upgraded, moved):
        yield f"{finding.what}; {finding.remedy}"

    unread = {why for (kind, _), why in upgraded.unread.items() if kind in checks.KINDS_WITH_REFERENCES}
    if unread:
        yield f"not all that may need it is known ({output.few(sorted(unread), 3)}); ask an admin to run this"


def _users(name: str, scene: Scene) -> set[str]:
    return {source.title for source, reference in leftovers.remaining_references(scene) if reference.secret == name}


def _lacks_ready_pods(workload: Workload) -> bool:
    runs_continuously = workload.source.kind not in ("Job", "CronJob")
    return workload.source.is_live and runs_continuously and not workload.is_ready


def lookup_obstacles(release: Release, without_lookup: Release | None, again: Release | None) -> Iterator[str]:
    """Compare three renderings, which were made in this order. Helm cannot hide just one Secret from `lookup`."""
    advice = "so its upgrades may need this Secret; keep it, unless the templates look up only other objects"
    if without_lookup is None:
        yield f"the chart fails if `lookup` finds nothing, {advice}"
        return
    random_fields = release.fields_that_differ(again or release)
    if release.fields_that_differ(without_lookup) - random_fields:
        yield f"the chart renders other manifests if `lookup` finds nothing, {advice}"


def verdict(name: str, obstacles: Sequence[str]) -> str:
    if obstacles:
        return "\n  - ".join([f"the Secret {name} cannot be deleted yet:", *obstacles])
    namespace, _, short_name = name.partition("/")
    command = f"kubectl -n {shell.names(namespace)} delete secret {shell.names(short_name)}"
    return f"the Secret {name} can be deleted now: {command}"
