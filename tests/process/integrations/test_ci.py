"""The recipe "Write from CI", typed from the manual. Only the CI providers and the kubelet are stand-ins."""

import base64
import json
import re
import time
from datetime import datetime
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qsl, urlsplit

import jwt
import pytest
import trustme
import yaml

from raftsafe.dev.issuer import SigningKey

from .control_plane import Store, control_plane
from .kubelet import as_pod, tls_server
from .programs import HOST, ROOT, blocks, need, shell, until

CONFIG, RBAC, GITHUB_TOKEN, WRITE = blocks("git.md", "Write from CI")
GITLAB_USER = re.search(r"`(user: \{token: .*?)`", (ROOT / "docs/git.md").read_text("utf-8"))[1]
KEY = SigningKey()
CLAIMS = {
    "github": {
        "repository": "acme/shop",
        "repository_owner_id": "1234",
        "ref": "refs/heads/main",
        "event_name": "push",
    },
    "gitlab": {
        "project_path": "acme/shop",
        "namespace_id": "1234",
        "ref": "main",
        "ref_type": "branch",
        "ref_protected": "true",
    },
}
USERS = {"github": "github:acme/shop:refs/heads/main", "gitlab": "gitlab:acme/shop:branch:main"}


def id_token(issuer: str, **claims: object) -> str:
    usual = {"iss": issuer, "aud": "prod-cluster", "exp": int(time.time()) + 300, **CLAIMS[issuer.rpartition("/")[2]]}
    return jwt.encode(usual | claims, KEY.signing, headers={"kid": KEY.id})


class Providers(BaseHTTPRequestHandler):
    """OIDC discovery under /github and /gitlab, and the endpoint at which a GitHub job requests its token."""

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        _, provider, what = url.path.split("/", 2)
        issuer = f"https://{self.headers['Host']}/{provider}"
        if what == "token":
            assert self.headers["Authorization"] == "Bearer of-the-job"
            body = {"value": id_token(issuer, aud=dict(parse_qsl(url.query))["audience"])}
        else:
            body = {"keys": [KEY.public()]} if what == "keys" else {"issuer": issuer, "jwks_uri": f"{issuer}/keys"}
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data := json.dumps(body).encode())))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_: object) -> None:
        pass


class Ci:
    def __init__(self, store: Store, url: str) -> None:
        self.store, self.url = store, url

    def job(self, provider: str, value: str, script: str = WRITE, **claims: object):
        plane = self.store.plane
        env = {"KUBE_SERVER": plane.url, "KUBE_CA": base64.b64encode(plane.ca_file.read_bytes()).decode()}
        if provider == "github" and not claims:
            (plane.folder / "ci-token").write_text(GITHUB_TOKEN)
            (plane.folder / "ci-token").chmod(0o755)
            env["ACTIONS_ID_TOKEN_REQUEST_URL"] = f"{self.url}/github/token?api-version=2.0"
            env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = "of-the-job"
            env["CURL_CA_BUNDLE"] = str(plane.folder / "providers.crt")
        else:
            script = re.sub(r"user: \{exec: .*", GITLAB_USER, script)
            env["ID_TOKEN"] = id_token(f"{self.url}/{provider}", **claims)
        return shell(script, plane.folder, check=False, DB_PASSWORD=value, **env)

    def value(self) -> str:
        return self.store.safe("get", "shop/db", "--reveal").out


@pytest.fixture(scope="module")
def ci(tmp_path_factory):
    need("curl", "jq")
    folder, ca = tmp_path_factory.mktemp("ci"), trustme.CA()
    ca.cert_pem.write_to_path(folder / "providers.crt")
    ca.issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(folder / "providers.pem")
    with tls_server(Providers, folder / "providers.pem") as port:
        url, config = f"https://{HOST}:{port}", yaml.safe_load(CONFIG)
        for provider, entry in zip(CLAIMS, config["jwt"], strict=True):
            assert provider in entry["issuer"]["url"]
            entry["issuer"].update(url=f"{url}/{provider}", certificateAuthority=ca.cert_pem.bytes().decode())
        (folder / "authentication.json").write_text(json.dumps(config))
        with control_plane(folder, "--authentication-config=authentication.json") as plane:
            plane.install()
            plane.shell(f"kubectl create namespace shop\n{RBAC}")
            assert all(user in RBAC for user in USERS.values())
            for namespace, name in (("shop", "ci"), ("raftsafe", "shop-ci")):
                plane.shell(f"kubectl -n {namespace} set subject rolebinding {name} --user {USERS['gitlab']}")

            def trusted(provider: str) -> bool:
                spec = {"token": id_token(f"{url}/{provider}")}
                return plane.create("/apis/authentication.k8s.io/v1/tokenreviews", spec=spec)["status"].get(
                    "authenticated"
                )

            until(lambda: all(map(trusted, CLAIMS)), lambda: (folder / "kube-apiserver.log").read_text()[-3000:])
            with Store(plane) as store, as_pod(store):
                made = Ci(store, url)
                first = made.job("github", "first")
                assert first.returncode == 0, first.stderr
                assert store.safe("grant", "shop/db", "shop/api").code == 0
                yield made


@pytest.mark.parametrize("provider", CLAIMS)
def test_a_job_rotates_the_secret_under_its_own_name(ci, provider):
    value = f"from '{provider}' $%s\\n"
    done = ci.job(provider, value)
    assert done.returncode == 0, done.stderr
    assert ci.value() == value and "shop/api" in ci.store.safe("get", "shop/db").out
    log = ci.store.folders.logs / "safe-0.log"
    until(
        lambda: any(USERS[provider] in line and "put" in line for line in log.read_text().splitlines()), log.read_text
    )


@pytest.mark.parametrize(
    "command",
    [
        "get shop/db --reveal",
        "grant shop/db other/api",
        "delete shop/db",
        "put shop/other --generate 'value=[a-z]{24}'",
    ],
)
def test_the_role_allows_nothing_else(ci, command):
    done = ci.job("github", "", WRITE.replace(WRITE.splitlines()[-1], f"safe {command}"))
    assert done.returncode == 1 and f"{USERS['github']} may not" in done.stderr, done.stderr


@pytest.mark.parametrize(
    ("provider", "claims"),
    [
        ("github", {"ref": "refs/heads/feature"}),
        ("github", {"repository": "acme/blog"}),
        ("github", {"repository_owner_id": "5678"}),
        ("github", {"event_name": "pull_request_target"}),
        ("github", {"aud": "staging-cluster"}),
        ("gitlab", {"namespace_id": "5678"}),
        ("gitlab", {"ref_protected": "false"}),
        ("gitlab", {"ref_type": "tag"}),
        ("gitlab", {"exp": 1}),
    ],
    ids=str,
)
def test_other_jobs_cannot_write(ci, provider, claims):
    done = ci.job(provider, "unwanted", **claims)
    assert done.returncode == 1 and "(forbidden)" in done.stderr, done.stderr
    assert ci.value() != "unwanted"


def test_token_is_renewed_before_it_ends(ci):
    credential = json.loads(ci.job("github", "", "./ci-token").stdout)["status"]
    ends = jwt.decode(credential["token"], options={"verify_signature": False})["exp"]
    assert time.time() < datetime.fromisoformat(credential["expirationTimestamp"]).timestamp() < ends


@pytest.mark.parametrize("command", ["status shop/db --wait", "resume shop/db --check true"])
def test_expired_token_does_not_look_like_an_undo(ci, command):
    done = ci.job("gitlab", "", WRITE.replace(WRITE.splitlines()[-1], f"safe rollout {command}"), exp=1)
    assert done.returncode == 3, done.stderr
    assert "says nothing about the value" in done.stderr
