"""Certificates and keys as users store them, both correct and wrong."""

import base64
import json
import textwrap

from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat

from raftsafe.node.certificates.comparison import Times

from ....fakes.certificates import NOW_MS, issue

NOW = Times(NOW_MS, NOW_MS)
ROOT = issue("root", ca=True, days=3650)
OLD_ROOT = issue("old root", ca=True, age=4000, days=3650)
MIDDLE = issue("intermediate", ROOT, ca=True, days=1000)
WEB, OTHER, EXPIRED = issue("web", MIDDLE), issue("other", MIDDLE), issue("expired", MIDDLE, age=91)
SELF_SIGNED = issue("as openssl req makes it", ca=True)
RSA, ED25519 = issue("rsa", ROOT, kind="rsa"), issue("ed25519", ROOT, kind="ed25519")
CHAIN = WEB.crt + MIDDLE.crt
PKCS1 = PrivateFormat.TraditionalOpenSSL


def as_json(**members: bytes) -> bytes:
    return json.dumps({name: value.decode() for name, value in members.items()}).encode()


def as_yaml(**members: bytes) -> bytes:
    return "".join(f"{name}: |\n{textwrap.indent(value.decode(), '  ')}" for name, value in members.items()).encode()


def armored(label: bytes, content: bytes) -> bytes:
    return b"-----BEGIN %s-----\n%s-----END %s-----\n" % (label, base64.encodebytes(content), label)


ORDINARY = {
    "raw keys": {"a": armored(b"PUBLIC KEY", bytes(range(32))), "b": armored(b"PRIVATE KEY", bytes(range(64)))},
    "unknown label": {"value": armored(b"LICENSE", bytes(range(200)))},
    "trust settings": {"value": armored(b"TRUSTED CERTIFICATE", ROOT.certificate.public_bytes(Encoding.DER) + b"0\0")},
    "instruction": {
        "value": b"-----BEGIN PUBLIC KEY-----\nPaste the lines of your public key here\n-----END PUBLIC KEY-----"
    },
    "kubernetes": {"tls.crt": CHAIN, "tls.key": WEB.key, "ca.crt": ROOT.crt},
    "certbot": {"cert.pem": WEB.crt, "chain.pem": MIDDLE.crt, "fullchain.pem": CHAIN, "privkey.pem": WEB.key},
    "key before its chain": {"value": WEB.key + CHAIN},
    "two pairs": {"a.crt": WEB.crt, "a.key": WEB.key, "b.crt": OTHER.crt, "b.key": OTHER.key},
    "two pairs in one field": {"value": WEB.crt + WEB.key + RSA.crt + RSA.key},
    "rsa in pkcs1": {"tls.crt": RSA.crt, "tls.key": RSA.key_as(PKCS1)},
    "ec in sec1": {"tls.crt": WEB.crt, "tls.key": WEB.key_as(PKCS1)},
    "ed25519": {"tls.crt": ED25519.crt, "tls.key": ED25519.key},
    "ca beside an unrelated key": {"ca.crt": ROOT.crt, "tls.key": WEB.key},
    "ca beside an unnamed key": {"ca.pem": ROOT.crt, "key.pem": WEB.key},
    "ca and an unrelated key in one field": {"value": ROOT.crt + WEB.key},
    "intermediates beside a key": {"chain.pem": MIDDLE.crt, "privkey.pem": WEB.key},
    "trust store with a neutral name": {"cert.pem": ROOT.crt + OLD_ROOT.crt, "key.pem": WEB.key},
    "expired root in a trust store": {"ca.crt": OLD_ROOT.crt + ROOT.crt},
    "expired root after a chain": {"tls.crt": CHAIN + OLD_ROOT.crt, "tls.key": WEB.key},
    "expired pinned peer": {"trusted.pem": EXPIRED.crt + WEB.crt},
    "encrypted pkcs8": {"tls.crt": WEB.crt, "tls.key": OTHER.key_as(PrivateFormat.PKCS8, b"pw")},
    "encrypted pkcs1": {"tls.crt": WEB.crt, "tls.key": RSA.key_as(PKCS1, b"pw")},
    "signing key beside a pair": {"tls.crt": WEB.crt, "tls.key": WEB.key, "private_key": RSA.key},
    "the other side's certificate": {"idp.crt": WEB.crt, "sp.key": OTHER.key},
    "pinned server": {"server.crt": WEB.crt, "client.key": OTHER.key},
    "ssh key": {"cert": WEB.crt, "key": ED25519.key_as(PrivateFormat.OpenSSH)},
    "service account": {"value": as_json(private_key=RSA.key, client_email=b"a@example.com")},
    "pair in json": {"value": as_json(certificate=WEB.crt, private_key=WEB.key, issuing_ca=MIDDLE.crt)},
    "unrelated blocks in yaml": {"config.yaml": as_yaml(upstream=WEB.crt, signing=OTHER.key)},
    "variable with escapes": {".env": b'KEY="' + RSA.key.replace(b"\n", rb"\n") + b'"\n'},
    "prose": {"README": b"Paste from -----BEGIN CERTIFICATE----- on, and stop after -----END CERTIFICATE-----."},
    "source code": {"a.py": b'if line == "-----BEGIN CERTIFICATE-----":\n    pass\n'},
    "placeholder": {"value": b"-----BEGIN CERTIFICATE-----\n{{ .cert }}\n-----END CERTIFICATE-----\n"},
    "signed message": {"value": b"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\nhello\n"},
}
MISMATCHED = {
    "kubernetes": {"tls.crt": CHAIN, "tls.key": OTHER.key, "ca.crt": ROOT.crt},
    "self-signed": {"tls.crt": SELF_SIGNED.crt, "tls.key": OTHER.key},
    "key of the ca": {"tls.crt": WEB.crt, "tls.key": ROOT.key, "ca.crt": ROOT.crt},
    "one field": {"value": OTHER.key + CHAIN},
    "rsa in pkcs1": {"tls.crt": WEB.crt, "tls.key": RSA.key_as(PKCS1)},
    "rsa in pkcs8": {"tls.crt": WEB.crt, "tls.key": RSA.key},
    "ec in sec1": {"tls.crt": RSA.crt, "tls.key": WEB.key_as(PKCS1)},
    "ed25519": {"tls.crt": WEB.crt, "tls.key": ED25519.key},
    "variables": {"TLS_CERT": WEB.crt, "TLS_PRIVATE_KEY": OTHER.key},
    "camel case": {"clientCert": WEB.crt, "clientKey": OTHER.key},
    "one half unnamed": {"server.crt": WEB.crt, "key.pem": OTHER.key},
    "crlf and text": {"tls.crt": b"subject=web\r\n" + WEB.crt.replace(b"\n", b"\r\n") + b"end", "tls.key": OTHER.key},
    "byte order mark": {"tls.crt": b"\xef\xbb\xbf" + WEB.crt, "tls.key": OTHER.key},
    "json": {"value": as_json(certificate=WEB.crt, private_key=OTHER.key)},
    "der": {
        "cert.der": WEB.certificate.public_bytes(Encoding.DER),
        "key.der": RSA.key_as(PrivateFormat.PKCS8, encoding=Encoding.DER),
    },
}
GUESSED = {
    "stale full chain": {"cert.pem": OTHER.crt, "fullchain.pem": CHAIN, "privkey.pem": OTHER.key},
    "one of two pairs": {"a.crt": WEB.crt, "a.key": WEB.key, "b.crt": OTHER.crt, "b.key": WEB.key},
    "unnamed key": {"example.com.crt": WEB.crt, "privkey.pem": OTHER.key},
    "unnamed certificate": {"fullchain.cer": CHAIN, "example.com.key": OTHER.key},
    "only certificate and only key": {"example_com.crt": WEB.crt, "server.key": OTHER.key},
    "identity provider": {"SAML_CERT": WEB.crt, "SAML_PRIVATE_KEY": OTHER.key},
    "payment provider": {"BANK_CERT": WEB.crt, "BANK_KEY": OTHER.key},
}
