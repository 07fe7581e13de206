"""One connection: how TLS is set up, and how a failure is explained."""

import os
import socket
import ssl

import pytest
import trustme

from raftsafe.sidecar.link import stream
from raftsafe.sidecar.link.stream import CaFileError


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (TimeoutError(), "timed out"),
        (ConnectionRefusedError(111, "Connect call failed ('10.0.0.1', 1)"), "Connection refused"),
        (socket.gaierror(-2, "Name or service not known"), "cannot be resolved"),
        (ssl.SSLError(1, "x"), "TLS failed"),
        (ConnectionAbortedError("SSL handshake is taking longer than 5.0 seconds"), "handshake timed out"),
        (ConnectionResetError(), "closed the connection"),
        (ValueError("canary"), "ValueError"),
    ],
)
def test_connection_errors_have_readable_descriptions(error, words):
    assert words in stream.describe_error(error) and "canary" not in stream.describe_error(error)


def test_context_requires_tls_1_3_and_verifies_host_names(authority, tmp_path):
    path = tmp_path / "ca.pem"
    authority.cert_pem.write_to_path(str(path))
    context = stream.CaFile(str(path)).context()
    assert context.minimum_version == ssl.TLSVersion.TLSv1_3
    assert context.check_hostname and context.verify_mode == ssl.CERT_REQUIRED
    assert context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="safe-0").server_hostname == "safe-0"


@pytest.mark.parametrize("content", [None, "", "not a certificate"])
def test_error_names_an_invalid_ca_file(tmp_path, content):
    path = tmp_path / "ca.pem"
    if content is not None:
        path.write_text(content)
    with pytest.raises(CaFileError, match=r"ca\.pem cannot be used"):
        stream.CaFile(str(path)).context()


def test_context_is_rebuilt_only_when_the_ca_file_changes(authority, tmp_path):
    path = tmp_path / "ca.pem"
    authority.cert_pem.write_to_path(str(path))
    ca_file = stream.CaFile(str(path))
    first = ca_file.context()
    assert ca_file.context() is first
    other = trustme.CA(key_type=trustme.KeyType.ECDSA)
    stamp = path.stat()
    path.write_bytes("# Zürich\n".encode() + other.cert_pem.bytes())
    os.utime(path, ns=(stamp.st_atime_ns, stamp.st_mtime_ns))  # the content counts, not its time
    second = ca_file.context()
    assert second is not first and second.cert_store_stats()["x509_ca"] == 1
    path.write_text("half a")
    with pytest.raises(CaFileError):
        ca_file.context()
    authority.cert_pem.write_to_path(str(path))
    assert ca_file.context().get_ca_certs() == first.get_ca_certs()
