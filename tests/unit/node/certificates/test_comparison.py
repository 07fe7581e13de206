"""Which changes from one version to the next are refused, which may be meant, and which are ordinary."""

import base64

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat

from raftsafe.node.certificates import checks, contents, pairs

from ....fakes.certificates import DAY_MS, NOW_MS, issue
from .samples import MIDDLE, NOW, OLD_ROOT, OTHER, ROOT, RSA, SELF_SIGNED, as_json

HOSTS = ("shop.example.test", "www.example.test")
OLD_MIDDLE = issue("old intermediate", ROOT, ca=True, age=91)
LOWER = issue("lower intermediate", OLD_MIDDLE, ca=True)
OLD_CROSS_SIGNATURE = issue("root", OLD_ROOT, ca=True, age=91, key_of=ROOT)


def tls(issuer=MIDDLE, chain=b"", names=("tls.crt", "tls.key"), name="web", **options):
    pair = issue(name, issuer, **{"hosts": HOSTS} | options)
    return dict(zip(names, (pair.crt + chain, pair.key), strict=True))


def der(pair):
    key = pair.key_as(PrivateFormat.PKCS8, encoding=Encoding.DER)
    return {"tls.crt": pair.certificate.public_bytes(Encoding.DER), "tls.key": key}


def escaped(fields):
    return {field: value.replace(b"\n", rb"\n") for field, value in fields.items()}


WEB, GOOD = issue("web", MIDDLE, hosts=HOSTS), tls()
VARIABLES = ("CERT", "PRIVATE_KEY")
ENCRYPTED = GOOD | {"tls.key": WEB.key_as(PrivateFormat.PKCS8, b"pw")}
COMBINED = {"value": WEB.crt + WEB.key}
REFUSED = {
    "swapped": (GOOD, {"tls.crt": WEB.key, "tls.key": WEB.crt}, "not_loadable"),
    "file names": (GOOD, {"tls.crt": b"web.crt", "tls.key": b"web.key"}, "not_loadable"),
    "empty key": (GOOD, GOOD | {"tls.key": b""}, "not_loadable"),
    "der": (GOOD, der(WEB), "not_loadable"),
    "encrypted": (GOOD, ENCRYPTED, "not_loadable"),
    "repeated line": (GOOD, GOOD | {"tls.crt": WEB.crt[:93] + WEB.crt[28:]}, "not_loadable"),
    "key left out of one field": (COMBINED, {"value": WEB.crt}, "not_loadable"),
    "no certificate": (GOOD, {"tls.key": WEB.key}, "pair_incomplete"),
    "only a certificate, in another field": (GOOD, {"value": WEB.crt}, "pair_incomplete"),
    "no key in json": ({"a": as_json(cert=WEB.crt, key=WEB.key)}, {"a": as_json(cert=WEB.crt)}, "pair_incomplete"),
    "any field names": (tls(names="ab"), {"a": WEB.crt, "b": OTHER.key}, "key_mismatch"),
    "order": (tls(names="ab"), {"a": MIDDLE.crt + WEB.crt, "b": WEB.key}, "chain_order"),
    "expired variable": (escaped(tls(names=VARIABLES)), escaped(tls(names=VARIABLES, age=91)), "certificate_expired"),
    "expired, with an encrypted key": (
        ENCRYPTED,
        ENCRYPTED | {"tls.crt": tls(age=91)["tls.crt"]},
        "certificate_expired",
    ),
    "expired issuer": (GOOD, tls(OLD_MIDDLE) | {"ca.crt": OLD_MIDDLE.crt + ROOT.crt}, "certificate_expired"),
    "expired upper issuer": (
        GOOD,
        tls(LOWER, LOWER.crt + OLD_MIDDLE.crt) | {"ca.crt": ROOT.crt},
        "certificate_expired",
    ),
    "no names": (GOOD, tls(hosts=()), "dns_names_lost"),
    "wildcard too high": (GOOD, tls(hosts=("*.test",)), "dns_names_lost"),
    "expired before": (tls(age=91), tls(age=92), "certificate_expired"),
    "expired authority": ({"ca.crt": ROOT.crt}, {"ca.crt": OLD_ROOT.crt}, "certificate_expired"),
    "first version": ({}, GOOD | {"tls.key": b"null"}, "not_loadable"),
    "damaged before": (escaped(GOOD), escaped(tls(days=80)), "not_loadable"),
    "authority on one line": ({"ca.crt": ROOT.crt}, {"ca.crt": ROOT.crt.replace(b"\n", b" ")}, "not_loadable"),
    "authority in base64": ({"ca.crt": ROOT.crt}, {"ca.crt": base64.b64encode(ROOT.crt)}, "not_loadable"),
    "json with a comma": ({"a": b'{"b": 1}'}, {"a": b'{"b": 1,}'}, "json_invalid"),
    "json nested without end": ({"a": b"[1]"}, {"a": b"[" * 100_000}, "json_invalid"),
}
MAY_BE_MEANT = {
    "one name less": (GOOD, tls(hosts=HOSTS[:1])),
    "wildcard narrowed": (tls(hosts=("*.example.test",)), GOOD),
    "common name": (tls(name="a.test", hosts=()), tls(name="b.test", hosts=())),
    "names of an expired one": (tls(age=91), tls(hosts=("a.test",))),
    "early before": (tls(age=-1), tls(age=-2)),
    "escaped variable": (tls(names=VARIABLES), escaped(tls(names=VARIABLES))),
    "encrypted, with a passphrase": (GOOD, ENCRYPTED | {"passphrase": b"pw"}),
    "key of a ca removed": ({"ca.crt": ROOT.crt, "ca.key": ROOT.key}, {"ca.crt": ROOT.crt}),
    "expired root": (GOOD, tls(OLD_ROOT) | {"ca.crt": OLD_ROOT.crt + ROOT.crt}),
    "expired cross-signature": (GOOD, tls(chain=MIDDLE.crt + OLD_CROSS_SIGNATURE.crt)),
    "text around an expired one": ({"a": OLD_ROOT.crt}, {"a": b"# ours\n" + OLD_ROOT.crt}),
    "json to yaml": ({"a": b'{"b": 1}'}, {"a": b"b: 1"}),
}
SILENT = {
    "renewed": (GOOD, tls(kind="ed25519")),
    "issuer's clock ahead": (GOOD, tls(age=-5000 / DAY_MS)),
    "wildcard": (GOOD, tls(hosts=("*.Example.test",))),
    "client renamed": (tls(client_only=True), tls(client_only=True, hosts=("a.test",))),
    "fields renamed": (GOOD, tls(names=("cert.pem", "key.pem"))),
    "combined": (GOOD, {"tls.crt": WEB.crt + WEB.key}),
    "split": (COMBINED, {"value": WEB.crt, "key": WEB.key}),
    "pair removed": (GOOD | {"ca.crt": ROOT.crt}, {"ca.crt": ROOT.crt}),
    "copy removed": (GOOD | {"fullchain.pem": WEB.crt}, GOOD),
    "rsa to ec in der": (der(RSA), der(WEB)),
    "der to pem": (der(WEB), GOOD),
    "no longer self-signed": (
        {"tls.crt": SELF_SIGNED.crt, "tls.key": SELF_SIGNED.key, "ca.crt": SELF_SIGNED.crt},
        GOOD | {"ca.crt": ROOT.crt},
    ),
    "another path": (GOOD, tls(chain=MIDDLE.crt + OLD_CROSS_SIGNATURE.crt) | {"ca.crt": ROOT.crt}),
    "numeric password": ({"a": b"1234"}, {"a": b"plum"}),
    "ini file": ({"a": b"[one]"}, {"a": b"[two]"}),
}


@pytest.mark.parametrize("case", REFUSED)
async def test_harmful_change_is_a_defect(case):
    before, after, code = REFUSED[case]
    assert (await checks.check(after, before, NOW))[0].code == code


@pytest.mark.parametrize("case", SILENT | MAY_BE_MEANT)
async def test_other_change_is_none(case):
    before, after = (SILENT | MAY_BE_MEANT)[case]
    assert await checks.check(after, before, NOW) == []


async def test_expiry_follows_the_path_across_fields():
    parts = await contents.read(tls(LOWER, LOWER.crt) | {"ca.crt": OLD_MIDDLE.crt + ROOT.crt})
    assert pairs.limiting_certificates(parts)["tls.crt"].not_after_ms == NOW_MS - DAY_MS
