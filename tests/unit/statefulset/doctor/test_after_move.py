"""What `safe doctor -n` tells a team that has just moved a release."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from statefulset.cli.commands.doctor import doctor
from statefulset.client.unrequested import Reader
from statefulset.doctor.facts import Unknown
from statefulset.doctor.moves.scene import LiveSecret
from statefulset.kube.secret_writers import Writer

from .healthy import facts, installed
from .test_moves import WEB, manifest, problems, secret


def of_live_secret(writer):
    return problems(live=WEB, live_secrets={"shop/db": LiveSecret(1, writer)})


def test_marks_of_a_release_do_not_prove_that_it_still_writes_the_secret():
    assert "web may still write" in of_live_secret(Writer("the Helm release web", is_controller=False))
    assert "cert-manager keeps writing" in of_live_secret(Writer("cert-manager", is_controller=True))


def test_advice_to_delete_a_secret_excepts_charts_that_look_it_up():
    for said in (of_live_secret(Writer("Helm", is_controller=False)), problems(WEB + manifest("Secret", "db"))):
        assert "delete it only if the chart neither renders it nor needs it for `lookup`" in said


@pytest.mark.parametrize(("arguments", "named"), [([], ["shop-2/web", "shop/web"]), (["-n", "shop"], ["shop/web"])])
def test_namespace_limits_the_readers(monkeypatch, arguments, named):
    readers = [Reader(f"Pod {each}/web", frozenset({f"{each}/*", "*/*"}), frozenset()) for each in ("shop", "shop-2")]
    found = facts(installed=installed(readers=readers), secrets=[secret(grants=["*/*"])])
    monkeypatch.setattr("statefulset.doctor.target.find_target", lambda *_: SimpleNamespace(describe=lambda: "test"))
    monkeypatch.setattr("statefulset.doctor.gather.gather_from", lambda *_: found)
    monkeypatch.setattr("statefulset.doctor.moves.gather.for_cluster", lambda *_: Unknown("not listed"))
    printed = CliRunner().invoke(doctor, ["--json", *arguments], catch_exceptions=False).stdout
    assert [each["what"].split()[1] for each in json.loads(printed)["checks"] if each["check"] == "readers"] == named
