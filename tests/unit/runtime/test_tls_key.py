"""A certificate and its key are loaded from memory, whatever their size and order."""

import contextlib
import ssl
import subprocess
import sys

import pytest
import trustme

from raftsafe.runtime import tls_key

CA = trustme.CA()
LEAF = CA.issue_cert("localhost")


def served_certificate(context: ssl.SSLContext) -> bytes | None:
    """Return the certificate that a client verifies in a handshake with `context`."""
    requests, responses = ssl.MemoryBIO(), ssl.MemoryBIO()
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    CA.configure_trust(trusting)
    client = trusting.wrap_bio(responses, requests, server_hostname="localhost")
    server = context.wrap_bio(requests, responses, server_side=True)
    for side in [client, server] * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client.getpeercert(binary_form=True)


@pytest.mark.parametrize("key_type", list(trustme.KeyType))
@pytest.mark.parametrize("key_first", [True, False])
@pytest.mark.parametrize("comment_lines", [0, 30_000])
def test_a_client_gets_the_loaded_certificate(key_type, key_first, comment_lines) -> None:
    leaf = CA.create_child_ca().issue_cert("localhost", key_type=key_type)
    chain = [pem.bytes() for pem in leaf.cert_chain_pems]
    parts = [leaf.private_key_pem.bytes(), b"# comment\n" * comment_lines, b"".join(chain)]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls_key.load(context, b"".join(parts if key_first else reversed(parts)))
    assert served_certificate(context) == ssl.PEM_cert_to_DER_cert(chain[0].decode())


@pytest.mark.parametrize(
    "pem",
    [b"", b"x" * 300_000, CA.cert_pem.bytes(), CA.cert_pem.bytes() + LEAF.private_key_pem.bytes()],
    ids=["empty", "not PEM", "no key", "wrong key"],
)
def test_an_unusable_pair_is_refused(pem) -> None:
    with pytest.raises(OSError):
        tls_key.load(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), pem)


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_client_key_is_loaded_by_a_hardened_process_that_cannot_write_files(platform) -> None:
    script = f"""
import resource, ssl, sys
from raftsafe.sidecar.memory import block_inspection
from raftsafe.kube.endpoint import load_chain
block_inspection()
resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))
sys.platform = {platform!r}
load_chain(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), sys.stdin.buffer.read())
"""
    pem = LEAF.private_key_and_cert_chain_pem.bytes()
    done = subprocess.run([sys.executable, "-c", script], input=pem, capture_output=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
