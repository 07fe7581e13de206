"""Lists of large objects, for each client of the API server."""

import tracemalloc

import pytest

from raftsafe.cli.doctor.gathering import pods as gather_pods
from raftsafe.control.controller import trouble
from raftsafe.control.controller.restarting import plan as restart_plan
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.kube import paging
from raftsafe.node.kube.kube_api import ApiUnavailable

from ...fakes.heavy_lists import serve
from ...fakes.object_readers import LISTERS

LARGEST = 3 << 19
pytestmark = pytest.mark.slow


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paging, "_PAGE_BYTES", 100_000)


@pytest.mark.parametrize("lister", LISTERS)
def test_objects_of_the_largest_size_are_all_listed_and_never_held_together(lister):
    with serve([LARGEST] * 100) as url:
        tracemalloc.start()
        try:
            count, peak = LISTERS[lister](url), tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert count == 100
    assert peak < 48 << 20


@pytest.mark.parametrize("lister", LISTERS)
def test_pages_regain_their_size_after_large_objects(lister, small_pages):
    limits = []
    with serve([10] * 150 + [150_000] * 3 + [10] * 3000, limits) as url:
        assert LISTERS[lister](url) == 3153
    assert min(limits) == 1 and limits[-1] == limits[0] and len(limits) < 100


@pytest.mark.parametrize("lister", LISTERS)
def test_response_beyond_any_object_fails_the_list(lister, small_pages, monkeypatch):
    monkeypatch.setattr(paging, "OBJECT_BYTES", 200_000)
    with serve([10, 300_000]) as url, pytest.raises((ApiUnavailable, UnavailableError), match="longer than"):
        LISTERS[lister](url)


def test_list_from_the_cache_is_paged_once_it_is_too_large(small_pages):
    with serve([30_000] * 20) as url:
        names = [each["metadata"]["name"] for each in Api(Endpoint(url)).items("/api/v1/pods", resourceVersion="0")]
    assert names == [f"{number:05}" for number in range(20)]


def test_doctor_keeps_only_the_names_and_status_of_safesecrets():
    with serve([100_000] * 3) as url:
        kept = gather_pods.list_statuses(Api(Endpoint(url)), "/safesecrets", "SafeSecrets")
    assert len(kept) == 3 and len(str(kept)) < 1000


@pytest.mark.parametrize("summary", [restart_plan.summary, trouble.summary])
def test_controller_keeps_little_of_a_pod_with_large_metadata(summary):
    owners = [{"kind": "ConfigMap", "name": f"m{number}"} for number in range(10_000)]
    job = {"kind": "Job", "name": "report", "controller": True}
    annotations = {"raftsafe.io/notify": " " * 100_000 + "restart" + " x" * 50_000}
    kept = summary({"name": "web", "ownerReferences": [*owners, job], "annotations": annotations})
    assert len(str(kept)) < 1000
    assert kept["ownerReferences"] == [job] and kept["annotations"]["raftsafe.io/notify"].startswith("restart ")
