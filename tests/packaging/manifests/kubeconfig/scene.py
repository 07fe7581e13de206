"""The files and environment of one case, and what each client does in them."""

import base64
import dataclasses
import json
import os
import re
import shutil
import subprocess
import sys
from unittest import mock

import yaml

from raftsafe.kube.endpoint import warn
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser

from .servers import EXPIRED, OBJECT

COLLECTION = "/api/v1/namespaces/raftsafe/configmaps"
PATH = f"{COLLECTION}/raftsafe-identity"
"""What `safe list` requests first."""
V1 = "client.authentication.k8s.io/v1"
PLUGIN = """#!/bin/sh
printf '%s|' "$KUBERNETES_EXEC_INFO" "$(pwd -P)" "$#:$*" "${{EXTRA-unset}}" "$(cat)" > {root}/plugin-saw
{script}
cat {root}/credential
"""


def b64(blob):
    return base64.b64encode(blob if isinstance(blob, bytes) else blob.bytes()).decode()


@dataclasses.dataclass
class Outcome:
    """`requests`: all that the servers saw. `plugin`: what the exec plugin was given. `saved`: the users in the files
    afterwards. `said`: standard error."""

    works: bool
    requests: list
    plugin: list | None
    saved: dict
    said: str = dataclasses.field(compare=False)


class Scene:
    """Starts as a kubeconfig with a CA and no credentials, in another directory than the working directory. The methods
    that change it return the scene; a value of None removes a field."""

    def __init__(self, root, servers):
        shutil.rmtree(root, ignore_errors=True)
        (root / "work").mkdir(parents=True)
        servers.reset()
        warn.cache_clear()
        self.root, self.s, self.context, self.method = root, servers, "", "GET"
        self.variables = {"PATH": os.defpath, "HOME": str(root), "KUBECONFIG": str(root / "kube/config")}
        self._cluster = {"server": servers.api.url, "certificate_authority_data": b64(servers.ca.cert_pem)}
        self._user, self._top, self._verb = {}, {}, ["get", "--raw", PATH]

    def cluster(self, **fields):
        self._cluster |= fields
        return self

    def user(self, **fields):
        self._user |= fields
        return self

    def top(self, **fields):
        self._top |= fields
        return self

    def token(self):
        return self.user(token="hunter2")

    def env(self, **variables):
        self.variables |= variables
        return self

    def using(self, context):
        self.context = context
        return self

    def post(self):
        self.method, self._verb = "POST", ["create", "configmap", "x", "-n", "raftsafe"]
        return self

    def not_raw(self):
        """`get --raw` saves the discovery requests, but streams, and so is not repeated on a dropped connection."""
        self._verb = ["get", "configmap", "raftsafe-identity", "-n", "raftsafe", "-o", "name"]
        return self

    def set(self, server, **attributes):
        vars(server).update(attributes)
        return self

    def answers(self, *answers):
        return self.token().set(self.s.api, answers=list(answers))

    def file(self, name, content):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        content = yaml.safe_dump(content) if isinstance(content, dict) else content
        path.write_bytes(content.encode() if isinstance(content, str) else content.bytes())
        path.chmod(0o700)
        return self

    def certificate(self, leaf):
        return self.user(
            client_certificate_data=b64(leaf.cert_chain_pems[0]), client_key_data=b64(leaf.private_key_pem)
        )

    def plugin(self, status=None, script="", output=None, at="kube/plugin", **spec):
        spec = {"apiVersion": V1, "command": "./plugin", "interactiveMode": "IfAvailable", **spec}
        answer = {"apiVersion": spec["apiVersion"], "kind": "ExecCredential", "status": status or {"token": "plugged"}}
        self.file(at, PLUGIN.format(root=self.root, script=script)).file("credential", output or json.dumps(answer))
        return self.user(exec=_fields(spec))

    def oidc(self, **config):
        usual = {"idp_issuer_url": self.s.issuer.url, "idp_certificate_authority_data": b64(self.s.ca.cert_pem)}
        usual |= {"client_id": "an id", "client_secret": "hunter2:&", "id_token": EXPIRED, "refresh_token": "first"}
        return self.user(auth_provider={"name": "oidc", "config": _fields(usual | config)})

    def document(self, name="c", **user):
        """A kubeconfig with one context, cluster and user, all called `name`."""
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "clusters": [{"name": name, "cluster": _fields(self._cluster)}],
            "users": [{"name": name, "user": _fields(self._user | user)}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        } | _fields(self._top)

    def run(self, client, kubectl, capfd):
        if not (self.root / "kube/config").exists():
            self.file("kube/config", self.document())
        if client == "kubectl":
            code, said = self._process(kubectl, *self._verb)
            works = code == 0
        elif client == "command":
            _, said = self._process(sys.executable, "-m", "raftsafe.cli", "list")
            works = "there is no store" in said and not self.s.api.answers
            assert "Traceback" not in said
        else:
            capfd.readouterr()
            works, error = self._library(client)
            said = capfd.readouterr().err + error
        saw = self.root / "plugin-saw"
        info, *rest = saw.read_text().split("|") if saw.exists() else ["null"]
        return Outcome(works, list(self.s.log), [json.loads(info), *rest], self._providers(), said)

    def _process(self, *words):
        first = 3 if words[0] == sys.executable else 1
        words = [*words[:first], *(["--context", self.context] if self.context else []), *words[first:]]
        env = {**self.variables, "SAFE_DEV_MEMORY": str(self.root)}
        done = subprocess.run(words, env=env, cwd=self.root / "work", input="", capture_output=True, text=True)
        return done.returncode, done.stderr

    def _library(self, client):
        """`client`: the attribute of KubeconfigUser."""
        before = os.getcwd()
        os.chdir(self.root / "work")
        try:
            with mock.patch.dict(os.environ, self.variables, clear=True):
                api = getattr(KubeconfigUser(self.variables["KUBECONFIG"], self.context), client)
                return (api.get(PATH) if self.method == "GET" else api.create(COLLECTION, OBJECT)) == OBJECT, ""
        except (ForbiddenError, UnavailableError) as error:
            return False, str(error)
        finally:
            os.chdir(before)

    def _providers(self):
        found = {}
        for path in self.root.glob("*/config"):
            if re.search("auth-provider", text := path.read_text()):
                found[path.parent.name] = {each["name"]: each["user"] for each in yaml.safe_load(text)["users"]}
        return found


def _fields(values):
    return {key.rstrip("_").replace("_", "-"): value for key, value in values.items() if value is not None}
