"""What `safe doctor -n` tells a team that has just moved a release."""

import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands.doctor import doctor
from raftsafe.cli.doctor import scope
from raftsafe.cli.doctor.facts import NextPods, Unknown
from raftsafe.cli.doctor.findings import examine
from raftsafe.cli.doctor.moves.scene import LiveSecret
from raftsafe.kube.secret_writers import Writer

from ..documents import WEB, manifest, problems, secret
from ..healthy import facts, installed


def of_live_secret(writer):
    return problems(live=WEB, live_secrets={"shop/db": LiveSecret(1, writer)})


def test_only_a_controller_is_a_lasting_reason_to_warn():
    assert of_live_secret(Writer("the Helm release web", is_controller=False)) == ""
    assert "cert-manager keeps writing" in of_live_secret(Writer("cert-manager", is_controller=True))


def test_secret_that_a_chart_rewrites_is_named_only_before_the_move():
    rewritten = {"shop/db": LiveSecret(1, Writer("Helm", is_controller=False), 4000)}
    assert "values may differ" in problems(WEB + manifest("Secret", "db"), live_secrets=rewritten)
    assert problems(WEB + manifest("Secret", "db"), WEB, live_secrets=rewritten) == ""
    assert problems(live=WEB, live_secrets=rewritten) == ""


def test_team_is_told_what_it_may_do_in_its_namespace():
    team = installed(permissions={"see the store": False, "put": True}, permissions_in="shop")
    [access] = (each for each in examine(facts(installed=team)) if each.check == "access")
    assert (access.level, access.what) == ("ok", "in the namespace shop, you may put; not see the store")


@pytest.mark.parametrize(("namespace", "levels"), [("shop", set()), ("pay", {"FAIL"})])
def test_namespace_leaves_out_the_troubles_of_others(namespace, levels):
    troubled = installed(not_injected=["pay/web"])
    found = facts(installed=troubled)
    assert {each.level for each in examine(scope.only_in(namespace, found))} - {"ok", "skipped"} == levels


@pytest.mark.parametrize(("arguments", "named"), [([], ["shop-2/web", "shop/web"]), (["-n", "shop"], ["shop/web"])])
def test_namespace_limits_the_notice_of_an_upgrade(monkeypatch, arguments, named):
    pods = [NextPods(f"Pod {each}/web", each, "web", named=frozenset()) for each in ("shop-2", "shop")]
    found = facts(installed=installed(next_pods=pods), secrets=[secret(grants=["*/*"])])
    monkeypatch.setattr("raftsafe.cli.commands.doctor.find_target", lambda *_: SimpleNamespace(describe=lambda: "test"))
    monkeypatch.setattr("raftsafe.cli.commands.doctor.gather_from", lambda *_: found)
    monkeypatch.setattr("raftsafe.cli.doctor.moves.gathering.gather.for_cluster", lambda *_: Unknown("not listed"))
    printed = CliRunner().invoke(doctor, ["--json", *arguments], catch_exceptions=False).stdout
    assert [each["what"].split()[4] for each in json.loads(printed)["checks"] if each["check"] == "upgrade"] == named
