"""Credentials over several requests and processes, which one kubectl command does not show."""

import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftsafe.kube.errors import CredentialsError
from raftsafe.kube.kubeconfig import KubeconfigUser

from .cases import pems, text
from .scene import PATH, Scene
from .servers import FRESH

BOTH = pytest.mark.parametrize("client", ["session", "api"])


@pytest.fixture
def scene(tmp_path, servers):
    return Scene(tmp_path / "scene", servers)


def user_of(scene):
    if not (scene.root / "kube/config").exists():
        scene.file("kube/config", scene.document())
    return KubeconfigUser(str(scene.root / "kube/config"), "")


@BOTH
def test_a_plugin_runs_again_after_a_401_and_old_connections_are_dropped(scene, client):
    api = getattr(user_of(scene.plugin({"token": "one", **pems(scene.s.ada)})), client)
    scene.s.api.answers = [(200, {}), (200, {}), (401, {})]
    api.get(PATH)
    scene.plugin({"token": "two", **pems(scene.s.bob)})
    api.get(PATH)
    with pytest.raises(CredentialsError, match="401"):
        api.get(PATH)
    api.get(PATH)
    seen = [(dict(each["headers"])["authorization"], each["certificate"][0][1]) for each in scene.s.log]
    assert seen == [("Bearer one", "ada.test")] * 3 + [("Bearer two", "bob.test")]


@BOTH
def test_a_token_file_is_read_again_and_may_vanish(scene, client):
    api = getattr(user_of(scene.user(tokenFile="token").file("kube/token", "one")), client)
    for step in (lambda: None, lambda: scene.file("kube/token", "two"), (scene.root / "kube/token").unlink):
        step()
        api.get(PATH)
    assert [dict(each["headers"])["authorization"] for each in scene.s.log] == [
        "Bearer one",
        "Bearer two",
        "Bearer two",
    ]


def test_concurrent_requests_run_the_plugin_once(scene):
    user = user_of(scene.plugin(script=f"echo >> {scene.root}/runs"))
    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(lambda _: user.bearer(), range(4))) == {"plugged"}
    assert (scene.root / "runs").read_text() == "\n"


def test_concurrent_commands_spend_a_refresh_token_once(scene):
    users = [user_of(scene.oidc()) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(KubeconfigUser.bearer, users)) == {FRESH}
    assert scene.s.issuer.valid == "first+"


def test_saving_tokens_keeps_comments_mode_and_symbolic_link(scene):
    text(scene.oidc(), lambda text: f"# mine\n{text}")
    link, real = scene.root / "kube/config", scene.root / "real"
    link.rename(real)
    link.symlink_to(real)
    real.chmod(0o640)
    assert user_of(scene).bearer() == FRESH
    assert link.is_symlink() and real.stat().st_mode & 0o777 == 0o640
    assert real.read_text().startswith("# mine\n") and '"first+"' in real.read_text()
    assert sorted(each.name for each in scene.root.rglob("*")) == ["config", "kube", "real", "work"]


def test_tokens_that_cannot_be_saved_are_used_with_a_warning(scene, capfd):
    user = user_of(text(scene.oidc(), lambda text: text.replace("  user:\n    auth", "  user:\n   <<:\n    auth")))
    before = (scene.root / "kube/config").read_text()
    assert [user.bearer(), user.bearer()] == [FRESH, FRESH]
    assert "were not saved" in capfd.readouterr().err and (scene.root / "kube/config").read_text() == before


def test_a_refresh_token_from_a_pipe_is_not_spent(scene):
    source, sink = os.pipe()
    os.write(sink, json.dumps(scene.oidc().document()).encode())
    os.close(sink)
    with os.fdopen(source), pytest.raises(CredentialsError, match="pipe"):
        KubeconfigUser(f"/dev/fd/{source}", "").bearer()
    assert not scene.s.log


def test_a_port_forward_is_configured_like_any_request(scene):
    scene.token().certificate(scene.s.ada).user(as_="reader", as_groups=["a", "b"])
    user = user_of(scene.cluster(server=f"{scene.s.api.url}/configmaps", proxy_url=scene.s.tls_proxy.url))
    with contextlib.suppress(ConnectionError):  # the mock records paths with "configmaps", and does not upgrade
        user.dial("raftsafe", "safe-0", 8500, 30.0)
    user.session.get("/other")
    tunnel, forward, plain = scene.s.log
    assert tunnel["proxy"] == scene.s.tls_proxy.port
    assert forward == {**plain, "request": "GET /configmaps/api/v1/namespaces/raftsafe/pods/safe-0/portforward"}
