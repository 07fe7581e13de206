"""The planner of `safe move`. A function stands in for a chart; tests/process/integrations/test_move.py has Helm."""

import itertools
import json

import pytest

from raftsafe.cli.moves import plan as _move_plan
from raftsafe.cli.moves.values_file import _merged, nested
from raftsafe.control.injector.entrypoint import Entrypoint

ENTRYPOINT, REPLACE = "raftsafe.io/entrypoint", "raftsafe.io/replace-secrets"
MOVED = {
    "raftsafe.io/inject": "true",
    REPLACE: "db",
    "raftsafe.io/notify": "restart",
}
DEFAULTS = {"podAnnotations": {}, "commonAnnotations": {}, "worker": {"podAnnotations": None}}


def workload(name, *annotations, secrets=("db",), own=(), **container):
    container = {"name": "app", "image": "web:1", "command": ["/web"], **container}
    container["envFrom"] = [{"secretRef": {"name": each}} for each in secrets]
    merged = {key: text for each in annotations for key, text in (each or {}).items()}
    template = {"metadata": {"annotations": merged}, "spec": {"containers": [container]}}
    metadata = {"name": name, "annotations": dict(own)}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"template": template}}


def renderer(chart, values=(), defaults=DEFAULTS):
    def render(additions):
        config = _merged(dict(values), additions)
        if (objects := chart(_merged(defaults, config))) is None:
            return None
        manifest = "".join(f"---\n{json.dumps(each)}\n" for each in objects)
        release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": manifest}
        return _move_plan.Release(json.dumps(release | {"config": config, "chart": {"values": defaults}}))

    return render


def forward(chart, values=(), names=("shop/db",), read=lambda image: Entrypoint((f"/{image}",)), stated=(), **more):
    render = renderer(chart, values, more.pop("defaults", DEFAULTS))
    return _move_plan.forward(render({}), render, _move_plan.Request(names, read, dict(stated), **more))


def back(annotations, chart=None):
    render = renderer(chart or web, {"podAnnotations": annotations})
    return _move_plan.back(render({}), render, {"shop/db": "7"})


def web(values):
    return [workload("web", values["podAnnotations"], secrets=("db", "tls"))]


def without_command(values):
    return [workload("web", values["podAnnotations"], command=None)]


def test_a_setting_that_annotates_only_pods_is_preferred_to_a_wider_one():
    def chart(values):
        common = values["commonAnnotations"]
        return [
            workload("web", common, values["podAnnotations"], own=common),
            workload("worker", common, values["worker"]["podAnnotations"], own=common),
        ]

    plan = forward(chart)
    assert (plan.blocks, plan.problems) == ({("podAnnotations",): MOVED, ("worker", "podAnnotations"): MOVED}, [])


def shared(values):
    return [
        workload("web", values["podAnnotations"], command=None),
        workload("worker", values["podAnnotations"], values["worker"]["podAnnotations"], command=None),
    ]


def test_the_widest_setting_is_preferred_but_one_that_is_in_use_is_updated_too():
    assert list(forward(shared).blocks) == [("podAnnotations",)]
    in_use = {"worker": {"podAnnotations": MOVED | {ENTRYPOINT: 'app=["/old"] null'}}}
    entrypoints = [each.annotations[ENTRYPOINT] for each in forward(shared, in_use).result.workloads]
    assert entrypoints == ['app=["/web:1"] null'] * 2


def test_one_annotation_cannot_hold_two_entrypoints_for_a_name():
    def chart(values):
        return [workload(name, values["podAnnotations"], command=None, image=name) for name in ("a", "b")]

    assert "not the entrypoint of container app" in forward(chart).problems[0]
    assert forward(chart, read=lambda _: Entrypoint(("/same",))).problems == []


def test_narrow_settings_resolve_two_entrypoints_for_a_name():
    def chart(values):
        settings = {"web": values["podAnnotations"], "worker": values["worker"]["podAnnotations"]}
        common = values["commonAnnotations"]
        return [workload(name, common, own, command=None, image=f"{name}:1") for name, own in settings.items()]

    plan = forward(chart)
    entrypoints = [each.annotations[ENTRYPOINT] for each in plan.result.workloads]
    assert (entrypoints, plan.problems) == (['app=["/web:1"] null', 'app=["/worker:1"] null'], [])


@pytest.mark.parametrize("reaction", [lambda _: None, lambda values: [*web(values), workload("more")]])
def test_a_setting_to_which_the_chart_objects_is_left_out(reaction):
    plan = forward(lambda values: reaction(values) if values["commonAnnotations"] else web(values))
    assert (list(plan.blocks), plan.problems) == ([("podAnnotations",)], [])


def test_a_setting_that_holds_a_text_or_is_in_a_list_is_not_tried():
    defaults = DEFAULTS | {"commonAnnotations": "a: b", "jobs": [{"annotations": {}}]}

    def chart(values):
        assert (values["commonAnnotations"], values["jobs"]) == ("a: b", [{"annotations": {}}])
        return web(values)

    assert forward(chart, defaults=defaults).problems == []


@pytest.mark.parametrize(("hook", "is_problem"), [("pre-upgrade", True), ("pre-delete", True), ("test", False)])
def test_only_a_test_may_stay_without_annotations(hook, is_problem):
    plan = forward(lambda values: [*web(values), workload("hook", own={"helm.sh/hook": hook})])
    causes = [problem.partition(";")[0] for problem in plan.problems]
    assert causes == ["no setting was found that annotates the pods of Deployment shop/hook"] * is_problem


def test_a_lost_annotation_is_a_problem_but_checksums_and_random_fields_are_not():
    numbers = itertools.count()

    def chart(values):
        own = values["podAnnotations"] or {"team": "a"}
        return [workload("web", own, {"checksum": json.dumps(values)}, args=[str(next(numbers))])]

    lost = "spec.template.metadata.annotations.team"
    assert forward(chart).problems == [f"the annotations would also change {lost} in Deployment shop/web"]
    assert forward(chart, {"podAnnotations": {"team": "a"}}).problems == []


def test_a_changed_secret_is_a_problem_that_shows_no_value():
    def chart(values):
        data = {"values": f"hunter2 {values}"}
        return [*web(values), {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "all"}, "stringData": data}]

    assert forward(chart).problems == ["the annotations would also change data.values in Secret shop/all"]


def test_pods_that_use_the_store_keep_their_secrets_and_their_notification():
    own = {"raftsafe.io/inject": "true", REPLACE: "tls"}
    assert forward(web, {"podAnnotations": own}).result.workloads[0].annotations == own | {REPLACE: "tls, db"}


def test_after_moving_back_only_the_named_secret_moves_again():
    earlier = MOVED | {"raftsafe.io/inject": "false", REPLACE: "db, tls", "raftsafe.io/notify": "none"}
    assert forward(web, {"podAnnotations": earlier}).blocks == {
        ("podAnnotations",): MOVED | {"raftsafe.io/notify": "none"}
    }


def test_a_database_keeps_the_secret_of_its_applier():
    def chart(values):
        return [*web(values), workload("db", values["worker"]["podAnnotations"], image="postgres:17")]

    assert len(forward(chart).blocks) == 2
    plan = forward(chart, with_applier=["shop/db"])
    assert (list(plan.blocks), plan.problems) == ([("podAnnotations",)], [])


@pytest.mark.parametrize(
    ("earlier", "more", "expected"),
    [
        ('app=["/old"] null', {}, 'app=["/web:1"] null'),
        ('app=["/old"] null', {"read": lambda _: None}, 'app=["/old"] null'),
        ("/mine --flag", {}, "/mine --flag"),
        ('app=["/mine"]', {}, 'app=["/mine"]'),
        ("other=/mine", {}, 'other=/mine; app=["/web:1"] null'),
        ("app=/mine", {"stated": {"web:1": Entrypoint(("/stated",))}}, 'app=["/stated"] null'),
    ],
)
def test_an_entrypoint_follows_its_image_unless_the_user_has_written_it(earlier, more, expected):
    plan = forward(without_command, {"podAnnotations": MOVED | {ENTRYPOINT: earlier}}, **more)
    assert (plan.result.workloads[0].annotations[ENTRYPOINT], plan.unknown_images) == (expected, set())


def test_an_image_is_read_only_if_its_entrypoint_is_needed():
    assert forward(web, read=pytest.fail).problems == []
    assert forward(without_command, read=lambda _: None).unknown_images == {"web:1"}


def test_a_second_plan_adds_nothing():
    values = nested(forward(shared).blocks)
    assert _merged(values, nested(forward(shared, values).blocks)) == values


@pytest.mark.parametrize(
    ("annotations", "block"),
    [
        (MOVED, {"raftsafe.io/inject": "false", REPLACE: "-db@7"}),
        (MOVED | {"raftsafe.io/secrets": "(referenced)"}, {"raftsafe.io/inject": "false", REPLACE: "-db@7"}),
        (MOVED | {REPLACE: "shop/db, tls"}, {REPLACE: "-shop/db@7, tls"}),
        (MOVED | {REPLACE: "db, -tls@5"}, {"raftsafe.io/inject": "false", REPLACE: "-db@7, -tls@5"}),
        (MOVED | {REPLACE: "-db@5, tls"}, {REPLACE: "-db@7, tls"}),
        (MOVED | {"raftsafe.io/secrets": "(referenced), api"}, {REPLACE: "-db@7"}),
        (MOVED | {"raftsafe.io/env": "api:key as KEY"}, {REPLACE: "-db@7"}),
    ],
)
def test_moving_back_removes_the_sidecar_only_if_nothing_else_needs_it(annotations, block):
    plan = back(annotations)
    assert (plan.blocks, plan.problems) == ({("podAnnotations",): block}, [])


def test_moving_back_names_a_workload_whose_template_has_the_annotations():
    plan = back(MOVED, lambda values: [*web(values), workload("fixed", MOVED)])
    assert plan.problems == ["the annotations of Deployment shop/fixed do not come from a values file"]


@pytest.mark.parametrize(("own", "notify"), [({}, "restart"), ({"raftsafe.io/notify": "none"}, "none")])
@pytest.mark.parametrize("tool", ["reloader.stakater.com/auto", "wave.pusher.com/update-on-config-change"])
def test_pods_with_a_sidecar_keep_the_restarts_that_another_tool_gave_them(tool, own, notify):
    injected = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": "token", **own}
    plan = forward(
        lambda values: [workload("web", values["podAnnotations"], own={tool: "true"})], {"podAnnotations": injected}
    )
    assert plan.result.workloads[0].annotations["raftsafe.io/notify"] == notify
