"""The cases. Each is a function that arranges a Scene. Every address in them is a mock server on loopback."""

import json

import yaml

from .scene import COLLECTION, PATH, V1, b64
from .servers import DROP, FRESH

NOW = {"Retry-After": "0"}
BAD_PEM = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def trusting(c, server, ca):
    return c.token().cluster(server=server.url, certificate_authority_data=b64(ca.cert_pem))


def ca_file(c, name):
    return c.cluster(certificate_authority=name, certificate_authority_data=None)


def certificate_files(c):
    c.file("kube/crt", c.s.ada.cert_chain_pems[0]).file("keys/key", c.s.ada.private_key_pem)
    return c.user(client_certificate="crt", client_key="../keys/key")


def pems(leaf):
    certificate, key = leaf.cert_chain_pems[0].bytes().decode(), leaf.private_key_pem.bytes().decode()
    return {"clientCertificateData": certificate, "clientKeyData": key}


def proxied(c, host="0.0.0.0", **env):
    """Go proxies neither 127.0.0.1 nor localhost. 0.0.0.0 and LOCALHOST lead to the same listener, and it proxies them."""
    return c.token().cluster(server=f"https://{host}:{c.s.api.port}").env(**{"HTTPS_PROXY": c.s.proxy.url, **env})


def merged(c, first, second):
    """Two files in different directories, among entries that are empty, missing or repeated."""
    c.file("kube/config", first).file("other/config", second).file("empty/config", "")
    return c.env(KUBECONFIG="../empty/config::../absent:../kube/config:../other/config:../kube/config")


def only(document, *keys):
    return {key: document[key] for key in ("apiVersion", "kind", *keys)}


def text(c, change):
    return c.file("kube/config", change(yaml.safe_dump(c.document())))


def described(c):
    extensions = [{"name": "other", "extension": {}}, {"name": f"{V1[:-3]}/exec", "extension": {"day": "2030-01-01"}}]
    c.cluster(tls_server_name="api.test", proxy_url=c.s.proxy.url, disable_compression=True, extensions=extensions)
    ca_file(c, "ca").file("kube/ca", c.s.ca.cert_pem).plugin(provideClusterInfo=True)
    return text(c, lambda text: text.replace("'2030-01-01'", "2030-01-01"))


WORKS = {
    # cluster
    "token": lambda c: c.token(),
    "server with a path": lambda c: c.token().cluster(server=f"{c.s.api.url}/k8s/c 1/?x=1#y").post(),
    "server by name": lambda c: c.token().cluster(server=f"https://localhost:{c.s.api.port}/"),
    "server with a password": lambda c: c.token().cluster(server=c.s.api.url.replace("//", "//me:p%40ss@")),
    "plain HTTP gets no credentials": lambda c: c.token().user(as_="reader").cluster(server=c.s.plain.url),
    "server without a scheme": lambda c: c.cluster(server=c.s.plain.url[7:], certificate_authority_data=None),
    "tls-server-name": lambda c: c.token().cluster(tls_server_name="api.test"),
    "insecure": lambda c: c.token().cluster(insecure_skip_tls_verify=True, certificate_authority_data=None),
    "CA file": lambda c: ca_file(c.token(), "pki/ca").file("kube/pki/ca", c.s.ca.cert_pem),
    "system CAs": lambda c: ca_file(c.token(), None).file("ca", c.s.ca.cert_pem).env(SSL_CERT_FILE="../ca"),
    "intermediate CA": lambda c: trusting(c, c.s.chained, c.s.intermediate),
    "root of an intermediate CA": lambda c: trusting(c, c.s.chained, c.s.other_ca),
    "damaged bundle": lambda c: c.token().cluster(certificate_authority_data=b64(BAD_PEM + c.s.ca.cert_pem.bytes())),
    "fields without effect": lambda c: (
        c.token().cluster(disable_compression=True).user(extensions=[]).top(preferences={"colors": True}, extensions=[])
    ),
    # user
    "tokenFile": lambda c: c.user(tokenFile="token").file("kube/token", "filed\n"),
    "tokenFile before token": lambda c: c.token().user(tokenFile="token").file("kube/token", "filed"),
    "token if tokenFile is missing": lambda c: c.token().user(tokenFile="absent"),
    "token if tokenFile is empty": lambda c: c.token().user(tokenFile="token").file("kube/token", "\n"),
    "basic": lambda c: c.user(username="mé", password="hunter2"),
    "basic without a password": lambda c: c.user(username="me"),
    "certificate": lambda c: c.certificate(c.s.ada),
    "certificate files": certificate_files,
    "certificate and token": lambda c: c.token().certificate(c.s.ada),
    "key without a certificate": lambda c: c.token().user(client_key="absent"),
    "impersonation": lambda c: c.token().user(
        as_="réader", as_uid="7", as_groups=["a", "b, c"], as_user_extra={"a.io/b %é": ["1", "2"], "scope": ["view"]}
    ),
    "impersonation with a certificate": lambda c: (
        c.certificate(c.s.ada).user(as_="reader", as_groups=["a", "b"]).post()
    ),
    # files
    "JSON with tabs": lambda c: c.file("kube/config", json.dumps(c.token().document(), indent="\t")),
    "unquoted date": lambda c: text(c.token(), lambda text: text.replace("hunter2", "2030-01-01")),
    "first file wins": lambda c: merged(c, c.document(token="one"), c.document(token="two", as_="not-merged")),
    "first current-context wins": lambda c: merged(c, c.document("a", token="one"), c.document("b", token="two")),
    "--context": lambda c: merged(c, c.document("a", token="one"), c.document("b", token="two")).using("b"),
    "paths are relative to their file": lambda c: (
        merged(c, only(c.document(), "contexts", "clusters"), c.document(tokenFile="token"))
        .file("kube/token", "wrong")
        .file("other/token", "right")
    ),
    # exec plugins
    "exec": lambda c: c.plugin(
        args=["a b", ""], env=[{"name": "EXTRA", "value": "x"}], script="echo sign in >&2", installHint="x"
    ),
    "exec v1beta1": lambda c: c.plugin(apiVersion=f"{V1}beta1", interactiveMode=None),
    "exec empty variable": lambda c: c.plugin(env=[{"name": "EXTRA"}], interactiveMode="Never").env(EXTRA="outer"),
    "exec from the caller's PATH": lambda c: (
        c.plugin(at="bin/plugin", command="plugin", env=[{"name": "PATH", "value": "/bin:/usr/bin"}])
    ).env(PATH=f"{c.root}/bin"),
    "exec cluster info": described,
    "exec cluster info without config": lambda c: c.plugin(provideClusterInfo=True),
    "exec certificate": lambda c: c.plugin(pems(c.s.bob)),
    "exec certificate and token": lambda c: c.plugin({"token": "t", **pems(c.s.bob)}),
    "exec expired": lambda c: c.plugin({"token": "t", "expirationTimestamp": "2001-01-01T00:00:00.123456789+01:00"}),
    "exec prints YAML": lambda c: c.plugin(output=f"apiVersion: {V1}\nkind: ExecCredential\nstatus:\n  token: t\n"),
    "exec prints no kind": lambda c: c.plugin(output=json.dumps({"apiVersion": V1, "status": {"token": "t"}})),
    "token before exec": lambda c: c.plugin().token(),
    "basic before exec": lambda c: c.plugin().user(username="me", password="hunter2"),
    "certificate before exec": lambda c: c.plugin().certificate(c.s.ada),
    # auth providers
    "oidc valid": lambda c: c.oidc(id_token=FRESH).certificate(c.s.ada),
    "oidc refresh": lambda c: c.oidc(extra_scopes="groups"),
    "oidc without an id-token": lambda c: c.oidc(id_token=None, client_secret=None),
    "oidc without rotation": lambda c: c.oidc().set(c.s.issuer, rotates=False),
    "oidc client in the form": lambda c: c.oidc().set(c.s.issuer, basic=False),
    "oidc CA file": lambda c: c.oidc(idp_certificate_authority_data=None, idp_certificate_authority="ca").file(
        "work/ca", c.s.ca.cert_pem
    ),
    "oidc saves where the user is": lambda c: merged(c, only(c.document(), "contexts"), c.oidc().document()),
    "token before oidc": lambda c: c.oidc().token(),
    # proxies
    "proxy-url": lambda c: proxied(c, "127.0.0.1", NO_PROXY="*").cluster(proxy_url=c.s.second_proxy.url),
    "proxy-url with a password": lambda c: c.token().cluster(proxy_url=c.s.proxy.url.replace("//", "//me:p%40ss@")),
    "proxy-url with TLS": lambda c: c.certificate(c.s.ada).cluster(proxy_url=c.s.tls_proxy.url),
    "proxy and tls-server-name": lambda c: proxied(c).cluster(tls_server_name="api.test"),
    "HTTPS_PROXY before https_proxy": lambda c: proxied(c, https_proxy=c.s.second_proxy.url),
    "https_proxy without a scheme": lambda c: proxied(c, HTTPS_PROXY="", https_proxy=c.s.proxy.url[7:]),
    "HTTP_PROXY and ALL_PROXY": lambda c: proxied(c, HTTPS_PROXY="", HTTP_PROXY=c.s.proxy.url, ALL_PROXY=c.s.proxy.url),
    "HTTP_PROXY for plain HTTP": lambda c: c.cluster(server=f"http://0.0.0.0:{c.s.plain.port}").env(
        HTTP_PROXY=c.s.proxy.url.replace("//", "//me:pass@")
    ),
    "127.0.0.1 is not proxied": lambda c: proxied(c, "127.0.0.1"),
    "localhost is not proxied": lambda c: proxied(c, "localhost"),
    "NO_PROXY before no_proxy": lambda c: proxied(c, NO_PROXY="other", no_proxy="*"),
    "no_proxy *": lambda c: proxied(c, no_proxy="other, *"),
    "NO_PROXY network": lambda c: proxied(c, NO_PROXY="0.0.0.1/8"),
    "NO_PROXY address and port": lambda c: proxied(c, NO_PROXY=f"0.0.0.0:{c.s.api.port}"),
    "NO_PROXY other addresses": lambda c: proxied(c, NO_PROXY="0.0.0.0:1,.0.0,0.0.0.*,10.0.0.0/8,::/0"),
    "NO_PROXY name": lambda c: proxied(c, "LOCALHOST", NO_PROXY="LocalHost"),
    "NO_PROXY other names": lambda c: proxied(c, "LOCALHOST", NO_PROXY=".localhost,*.localhost,host,localhost:1"),
    # responses
    "429 with Retry-After": lambda c: c.answers((429, {"Retry-After": "1"}), (429, NOW)),
    "5xx with Retry-After": lambda c: c.answers((500, NOW), (503, NOW), (504, NOW)),
    "POST with Retry-After": lambda c: c.answers((429, NOW), (503, NOW)).post(),
    "redirects": lambda c: c.answers(
        *((status, {"Location": f"/{status}{PATH}"}) for status in (301, 302, 303, 307, 308))
    ),
    "redirect and retry": lambda c: c.answers((307, {"Location": "moved"}), (429, NOW)),
    "redirect of a POST": lambda c: c.answers((308, {"Location": f"{c.s.api.url}/new{COLLECTION}"})).post(),
    "GET on a dropped connection": lambda c: c.answers(DROP, DROP).not_raw(),
    "warnings": lambda c: c.answers((200, {"Warning": ['299 - "one, \\"two\\"", 199 - "no"', '299 - "three"'] * 2})),
}

FAILS = {
    "another CA": lambda c: trusting(c, c.s.api, c.s.other_ca),
    "a sibling of the intermediate CA": lambda c: trusting(c, c.s.chained, c.s.sibling),
    "a CA replaces the system's": lambda c: (
        trusting(c, c.s.api, c.s.other_ca).file("ca", c.s.ca.cert_pem).env(SSL_CERT_FILE="../ca")
    ),
    "wrong tls-server-name": lambda c: c.token().cluster(tls_server_name="other.test"),
    "invalid tls-server-name": lambda c: c.token().cluster(tls_server_name=".a..test"),
    "name only in the common name": lambda c: trusting(c, c.s.common_name, c.s.ca).cluster(tls_server_name="api.test"),
    "insecure is the string false": lambda c: ca_file(c.token(), None).cluster(insecure_skip_tls_verify="false"),
    "insecure is n": lambda c: ca_file(c.token(), None).cluster(insecure_skip_tls_verify="n"),
    "CA is not PEM": lambda c: c.token().cluster(certificate_authority_data=b64(b"\xff\xfe")),
    "CA file in the working directory": lambda c: ca_file(c.token(), "ca").file("work/ca", c.s.ca.cert_pem),
    "missing tokenFile": lambda c: c.user(tokenFile="absent"),
    "token with a line break": lambda c: c.user(token="hunter2\nX: y"),
    "certificate without a key": lambda c: c.certificate(c.s.ada).user(client_key_data=None),
    "key of another certificate": lambda c: c.certificate(c.s.ada).user(client_key_data=b64(c.s.bob.private_key_pem)),
    "as-groups without as": lambda c: c.token().user(as_groups=["readers"]),
    "as-groups is a string": lambda c: c.token().user(as_="reader", as_groups="readers"),
    "as with a line break": lambda c: c.token().user(as_="reader\nX: y"),
    "unknown --context": lambda c: c.token().using("absent"),
    "a broken second file": lambda c: merged(c, c.token().document(), "users: [hunter2"),
    "exec fails": lambda c: c.plugin(script="echo sign in >&2; exit 3"),
    "exec in the working directory": lambda c: c.plugin(at="work/plugin"),
    "exec needs a terminal": lambda c: c.plugin(interactiveMode="Always"),
    "exec prints another version": lambda c: c.plugin(
        output=json.dumps({"apiVersion": f"{V1}beta1", "kind": "ExecCredential", "status": {"token": "hunter2"}})
    ),
    "exec prints no credentials": lambda c: c.plugin({"token": ""}),
    "oidc refresh token is spent": lambda c: c.oidc(refresh_token="spent"),
    "oidc without a refresh token": lambda c: c.oidc(refresh_token=None),
    "oidc id-token is not a JWT": lambda c: c.oidc(id_token="hunter2"),
    "oidc issuer is not trusted": lambda c: c.oidc(idp_certificate_authority_data=b64(c.s.other_ca.cert_pem)),
    "auth-provider azure": lambda c: c.user(auth_provider={"name": "azure", "config": {"access-token": "hunter2"}}),
    "proxy refuses": lambda c: proxied(c).set(c.s.proxy, status=407),
    "proxy-url of another scheme": lambda c: c.token().cluster(proxy_url=c.s.proxy.url.replace("http", "ftp")),
    "401": lambda c: c.answers((401, NOW)),
    "403": lambda c: c.answers((403, NOW)),
    "429": lambda c: c.answers((429, {})),
    "500": lambda c: c.answers((500, {})),
    "Retry-After is a date": lambda c: c.answers((503, {"Retry-After": "Fri, 31 Dec 1999 23:59:59 GMT"})),
    "429 without end": lambda c: c.answers(*[(429, NOW)] * 20),
    "redirects without end": lambda c: c.answers(*[(307, {"Location": PATH})] * 20),
    "POST on a dropped connection": lambda c: c.answers(DROP).post(),
}

WARNED = {
    # kubectl rejects these. Their meaning is clear and earlier releases of `safe` accepted them.
    "certificate-authority is ignored": lambda c: c.token().cluster(certificate_authority="absent"),
    "certificate-authority-data is ignored": lambda c: c.token().cluster(insecure_skip_tls_verify=True),
    "client-certificate is ignored": lambda c: certificate_files(c).certificate(c.s.bob),
    "has no client-key": lambda c: c.user(client_certificate_data=b64(c.s.ada.private_key_and_cert_chain_pem)),
    "username is ignored": lambda c: c.token().user(username="me", password="hunter2"),
    "exec is ignored": lambda c: c.oidc(id_token=FRESH).plugin(),
    "no valid interactiveMode": lambda c: c.plugin(interactiveMode=None),
    "apiVersion of exec": lambda c: c.plugin(apiVersion=f"{V1}alpha1"),
    "only one of certificate and key": lambda c: c.plugin({"token": "t", "clientKeyData": "hunter2"}),
    "two users named c": lambda c: c.token().top(users=c.document()["users"] * 2),
    "server has no scheme": lambda c: c.token().cluster(server=c.s.api.url[8:]),
    "auth-provider gcp": lambda c: c.user(auth_provider={"name": "gcp", "config": {"access-token": "hunter2"}}),
}
"""By a part of the warning."""

REFUSED = {
    # kubectl follows these redirects.
    "redirects to https://127.0.0.1": lambda c: c.answers((307, {"Location": c.s.second.url + PATH})),
    "redirects to http://127.0.0.1": lambda c: c.answers((302, {"Location": c.s.plain.url + PATH})),
    "redirects a POST with status 302": lambda c: c.answers((302, {"Location": PATH})).post(),
}
"""By a part of the error."""
