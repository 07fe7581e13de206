"""Selecting a kubeconfig's context and credentials, and the errors for invalid files."""

import base64
import datetime
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser

from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster


@pytest.fixture
def api(tmp_path: Path) -> Iterator[ApiServer]:
    running = ApiServer(tmp_path, Cluster())
    running.tokens["t"] = "ops/admin"
    yield running
    running.stop()


def test_contexts_of_several_files(api: ApiServer) -> None:
    first, second = api.kubeconfig("a", {"token": "t"}, "one"), api.kubeconfig("b", {"token": "u"}, "two")
    both = f"{first}:{second}"
    assert KubeconfigUser(both, "").context == "one", "the first file's current one, as kubectl has it"
    assert KubeconfigUser(both, "").bearer() == "t"
    assert KubeconfigUser(both, "two").context == "two"
    with pytest.raises(ForbiddenError, match="three"):
        KubeconfigUser(both, "three")


def test_a_token_file_that_ends_with_a_line_feed(api: ApiServer, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("t\n")
    login = KubeconfigUser(str(api.kubeconfig("k", {"tokenFile": str(tmp_path / "token")})), "")
    assert [login.bearer(), login.bearer()] == ["t", "t"]
    assert login.api.get("/api/v1/namespaces/shop/configmaps/none") is None, "the API server takes it"


def test_an_authority_put_together_by_hand(tmp_path: Path) -> None:
    """Made by openssl as many guides have it: its basicConstraints are not critical. kubectl takes it."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "CA")])
    begin = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=1)
    made = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
    made = made.serial_number(1).not_valid_before(begin).not_valid_after(begin + datetime.timedelta(days=1))
    made = made.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=False)
    made = made.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    certificate = made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    api = ApiServer(tmp_path, Cluster(), trustme.CA.from_pem(certificate, private))
    api.tokens["t"] = "ops/admin"
    try:
        assert KubeconfigUser(str(api.kubeconfig("k", {"token": "t"})), "").api.get("/version")
    finally:
        api.stop()


def test_a_certificate_is_no_token(api: ApiServer) -> None:
    login = KubeconfigUser(str(api.kubeconfig("k", api.certificate("ops/admin"))), "")
    assert login.bearer() == "" and login.user == "somebody"
    api.issued["ops/robot"] = "made"
    assert login.token_of("ops/robot", "raftsafe-admin") == "made"
    assert api.requested == [["raftsafe-admin"]]


@pytest.mark.parametrize("text", ["", "{", "[]", "clusters: 5", "apiVersion: v1\nkind: Config\n"])
def test_no_kubeconfig(tmp_path: Path, text: str) -> None:
    path = tmp_path / "k"
    path.write_text(text)
    with pytest.raises(ForbiddenError, match="kubeconfig"):
        KubeconfigUser(str(path), "")
    with pytest.raises(ForbiddenError, match="kubeconfig"):
        KubeconfigUser(str(tmp_path / "absent"), "")


def changed(path: Path, **cluster: object) -> str:
    """The kubeconfig with more in its cluster."""
    document = json.loads(path.read_text())
    document["clusters"][0]["cluster"].update(cluster)
    path.write_text(json.dumps(document))
    return str(path)


def test_whom_the_api_server_is_taken_for(api: ApiServer, tmp_path: Path) -> None:
    other = trustme.CA().cert_pem.bytes()
    path = api.kubeconfig("k", {"token": "t"})
    assert KubeconfigUser(changed(path, **{"tls-server-name": "kubernetes.default.svc"}), "").api.get("/version")
    for wrong in ({"tls-server-name": "else"}, {"certificate-authority-data": base64.b64encode(other).decode()}):
        with pytest.raises(UnavailableError):
            KubeconfigUser(changed(path, **wrong), "").api.get("/version")
    assert KubeconfigUser(changed(path, **{"insecure-skip-tls-verify": True}), "").api.get("/version")


def test_a_name_and_a_password(api: ApiServer) -> None:
    user = KubeconfigUser(str(api.kubeconfig("k", {"username": "me", "password": "pass"})), "")
    api.tokens[base64.b64encode(b"me:pass").decode()] = "ops/admin"
    assert user.bearer() == "" and user.api.get("/api/v1/namespaces/a/configmaps/b") is None
