"""A user behind an authenticating proxy such as Rancher, in the installation of test_life.py."""

import json
import os
import re
import subprocess

import pytest

from ..fakes.auth_proxy import RANCHER, AuthProxy
from .documents import APP, SAFE, STORE
from .driver import PATIENCE, PODS, REASON

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")


@pytest.mark.parametrize(("user", "prefix"), [("u-rancher", RANCHER), ("u-other", "")])
def test_the_hint_for_a_user_behind_a_proxy_works(driver, tmp_path, user, prefix):
    name, token = f"{APP}-{user}", f"kubeconfig-{user}:{os.urandom(27).hex()}"
    driver.typed(f"kubectl -n {STORE} create rolebinding {name} --clusterrole raftsafe-connect --user {user}")
    driver.typed(f"kubectl -n {APP} create rolebinding {name} --clusterrole raftsafe-editor --user {user}")
    with AuthProxy(driver.login, {token: user}, prefix) as proxy:
        env = os.environ | {"KUBECONFIG": proxy.kubeconfig(tmp_path / "config", token)}

        def run(*command):
            return subprocess.run(command, env=env, input="x", capture_output=True, text=True, timeout=PATIENCE)

        refused = run(*SAFE, "put", f"{APP}/{user}")
        assert refused.returncode == 1, refused.stderr
        grant, whoami = re.findall(r"`(kubectl .*?)`", " ".join(refused.stderr.split()))
        assert user in run(*whoami.split()).stdout
        driver.typed(grant.replace("NAME", name).replace("USER", user))
        try:
            driver.until(lambda: run(*SAFE, "put", f"{APP}/{user}").returncode == 0, "the put succeeds")
            assert f"{user} may not" in run(*SAFE, "put", "elsewhere/db").stderr
        finally:
            driver.typed(f"kubectl delete clusterrolebinding {name}")
    lines = "".join(driver.api.text(f"{PODS}/{each}/log", container="node") for each in driver.pods()).splitlines()
    puts = [json.loads(each) for each in lines if each.startswith('{"event": "admin.secret.put"')]
    assert {each["subject"] for each in puts if each.get("secret") == f"{APP}/{user}"} == {user}
    driver.safe("purge", f"{APP}/{user}", "--yes")
