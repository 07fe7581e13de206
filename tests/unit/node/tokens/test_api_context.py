"""The API server's certificate is checked as Kubernetes' own clients do it."""

import datetime
import ssl

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from raftsafe.node.kube.kube_api import api_context

NAME = "kubernetes.default.svc"


def certificate(subject, key, issuer, issuer_key, *extensions):
    def name(text):
        return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])

    now = datetime.datetime.now(datetime.UTC)
    made = x509.CertificateBuilder().subject_name(name(subject)).issuer_name(name(issuer)).public_key(key.public_key())
    made = made.serial_number(x509.random_serial_number()).not_valid_before(now - datetime.timedelta(hours=1))
    for each in extensions:
        made = made.add_extension(each, critical=False)
    signed = made.not_valid_after(now + datetime.timedelta(hours=1)).sign(issuer_key, hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def shake_hands(client, server, name):
    """Both ends in memory, until the client has judged the server."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(back, there, server_hostname=name), server.wrap_bio(there, back, server_side=True)
    for _ in range(4):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue


@pytest.mark.parametrize(("name", "passes"), [(NAME, True), ("another.name", False)])
def test_handmade_ca_is_trusted_and_names_are_checked(tmp_path, name, passes):
    """Without key usage, and with basic constraints that are not critical: by default, Python refuses it."""
    authority, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    ca, pem = tmp_path / "ca.crt", tmp_path / "server.pem"
    ca.write_bytes(certificate("ca", authority, "ca", authority, x509.BasicConstraints(ca=True, path_length=None)))
    own = certificate(NAME, key, "ca", authority, x509.SubjectAlternativeName([x509.DNSName(NAME)]))
    private = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    pem.write_bytes(key.private_bytes(*private) + own)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(pem)
    if passes:
        shake_hands(api_context(str(ca)), server, name)
    else:
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(api_context(str(ca)), server, name)


def test_an_intermediate_ca_is_a_trust_anchor(tmp_path):
    root = trustme.CA()
    own, sibling = root.create_child_ca(), root.create_child_ca()
    own.cert_pem.write_to_path(tmp_path / "ca.crt")

    def server(ca):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        ca.issue_cert(NAME).configure_cert(context)
        return context

    shake_hands(api_context(tmp_path / "ca.crt"), server(own), NAME)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(api_context(tmp_path / "ca.crt"), server(sibling), NAME)
