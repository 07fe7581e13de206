"""Runs random pods twice, with Kubernetes Secrets and with the store, and compares what their processes see."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from ...lab.host import LabError
from ..applications.load import say
from ..healing.store import Store
from . import manifests
from .generator import Case, Generator
from .life import Life, with_witness
from .namespace import Namespace
from .report import Report, differences

SEEDS_AT_A_TIME: Final = 3


class Pair(NamedTuple):
    kubelet: Namespace
    store: Namespace


def run(store: Store, patience_seconds: float, seeds: Sequence[int]) -> list[str]:
    """Return what went wrong."""
    cases = [with_witness(Generator(seed).case()) for seed in seeds]
    pairs = {
        restricted: Pair(*(Namespace(store, side, patience_seconds, restricted) for side in Pair._fields))
        for restricted in {case.restricted for case in cases}
    }
    for restricted, pair in pairs.items():
        _create_secrets(pair, [case for case in cases if case.restricted == restricted])
    with ThreadPoolExecutor(SEEDS_AT_A_TIME) as pool:
        results = list(pool.map(lambda case: _compare(pairs[case.restricted], case), cases))
    say(f"random: {results.count([])} of {len(cases)} pods saw the same in both runs")
    return [f"seed {case.seed}: {line}" for case, lines in zip(cases, results, strict=True) for line in lines]


def _create_secrets(pair: Pair, cases: Sequence[Case]) -> None:
    replaced = {name: fields for case in cases for name, fields in case.replaced.items()}
    others = [document for case in cases for document in case.others]
    pair.kubelet.create(*others, *(manifests.secret(name, fields) for name, fields in replaced.items()))
    pair.store.create(*others)
    pair.store.put(replaced)


def _compare(pair: Pair, case: Case) -> list[str]:
    try:
        pair.store.create(manifests.pod(case.name, case.annotations, case.spec))
        pair.kubelet.create(manifests.pod(case.name, {}, case.spec))
        expected, found = (_reports(namespace, case) for namespace in pair)
    except LabError as error:
        say(f"seed {case.seed}: {error}")
        return [str(error).splitlines()[0]]
    problems = [f"{name}: {line}" for name in case.reports for line in differences(expected[name], found[name])]
    facts = sum(len(report.facts()) for report in expected.values())
    say(f"seed {case.seed}: {len(problems)} differences in {facts} facts from {len(expected)} processes")
    problems = problems or _compare_life(pair, case)
    for namespace in pair:  # the seed repeats a failure, and its probes would slow down the other pods
        namespace.kubectl("delete", "pod", case.name, "--wait=false")
    return problems


def _compare_life(pair: Pair, case: Case) -> list[str]:
    began = time.monotonic()
    try:
        life = Life(case, pair.kubelet.pod(case.name), pair.store.pod(case.name))
        problems = life.run()
    except LabError as error:
        say("\n".join([f"seed {case.seed}: {error}", *(namespace.describe(case.name) for namespace in pair)]))
        return [str(error).splitlines()[0]]
    say(f"seed {case.seed}: {', '.join(life.events)}: {len(problems)} differences, {time.monotonic() - began:.0f} s")
    return problems


def _reports(namespace: Namespace, case: Case) -> dict[str, Report]:
    try:
        pod = namespace.pod(case.name)
        return {name: pod.report(name) for name in case.reports}
    except LabError as error:
        raise LabError(f"in {namespace.name}: {error}\n{namespace.describe(case.name)}") from None
