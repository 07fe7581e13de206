"""Compares the verdicts on generated layouts with what OpenSSL does with the same bytes."""

import base64
import collections
import random
import re
import ssl

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, PublicFormat

from raftsafe.node.certificates import checks

from ....fakes.certificates import issue
from .samples import NOW

pytestmark = pytest.mark.slow

LAYOUTS = 600
ROOT = issue("root", ca=True, days=3650)
LEAVES = [issue(kind, ROOT, kind=kind) for kind in ("ec", "rsa", "ed25519")]
FORMER = issue("former", ROOT)
NAMES = [("tls.crt", "tls.key"), ("fullchain.cer", "shop.test.key"), ("site.pem", "site.pem")]
PARAMETERS = b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"


def wrapped(block, width):
    begin, *lines, end = block.splitlines()
    return b"\n".join([begin, *re.findall(b".{1,%d}" % width, b"".join(lines)), end, b""])


EDITS = {
    "crlf": lambda text: text.replace(b"\n", b"\r\n"),
    "cr": lambda text: text.replace(b"\n", b"\r"),
    "escapes": lambda text: text.replace(b"\n", rb"\n"),
    "spaces": lambda text: text.replace(b"\n", b" "),
    "one line": lambda text: text.replace(b"\n", b""),
    "double spacing": lambda text: text.replace(b"\n", b"\n\n"),
    "trailing spaces": lambda text: text.replace(b"\n", b" \t\n"),
    "no final newline": bytes.rstrip,
    "indented": lambda text: re.sub(rb"(?m)^(?=.)", b"  ", text),
    "data indented": lambda text: re.sub(rb"(?m)^(?=\w)", b"  ", text),
    "end indented": lambda text: text.replace(b"-----END", b" -----END"),
    "commented out": lambda text: re.sub(rb"(?m)^(?=.)", b"# ", text),
    "empty line after begin": lambda text: text.replace(b"-----\n", b"-----\n\n", 1),
    "empty line before end": lambda text: text.replace(b"-----END", b"\n-----END"),
    "end joined to data": lambda text: text.replace(b"\n-----END", b"-----END"),
    "other end label": lambda text: text.replace(b"END ", b"END X"),
    "no padding": lambda text: text.replace(b"=", b""),
    "quoted": lambda text: b'"' + text.rstrip() + b'"\n',
    "byte order mark": lambda text: b"\xef\xbb\xbf" + text,
    "text around": lambda text: b"Bag Attributes\n    friendlyName: web\n" + text + b"\nthe end\n",
    "stray character": lambda text: text[:50] + b"!" + text[50:],
    "base64": lambda text: base64.b64encode(text) + b"\n",
}


def blocks(rng):
    """Return the blocks of a certificate file and of a key file. Most are the right ones."""
    leaf = rng.choice(LEAVES)
    key = (
        leaf.key
        if leaf is LEAVES[2]
        else leaf.key_as(rng.choice([PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL]))
    )
    public = leaf.private_key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    chains, keys = [[leaf.crt], [leaf.crt, ROOT.crt]], [[key], [key], [PARAMETERS, key]]
    if rng.random() < 0.3:
        chains += [[ROOT.crt, leaf.crt], [key], [leaf.crt, key], []]
        keys += [[FORMER.key], [public], [leaf.crt], [leaf.crt, key], [key, FORMER.key], [FORMER.key, key], []]
    return rng.choice(chains), rng.choice(keys)


def layout(rng, names):
    """Return the fields of a new version, and a description of how they were made."""
    fields, steps = dict.fromkeys(names, b""), []
    for name, originals in zip(names, blocks(rng), strict=True):
        for original in originals:
            width, edits = rng.choice([64, 64, 64, 76, 4000]), rng.sample(list(EDITS), rng.choice([0, 0, 0, 1, 1, 2]))
            text = wrapped(original, width)
            for edit in edits:
                text = EDITS[edit](text)
            fields[name] += text
            steps.append((name, original.split(b"-----")[1], width, edits))
    return fields, steps


def openssl_loads(directory, fields, names):
    for name, value in fields.items():
        (directory / name).write_bytes(value)
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(*(directory / name for name in names), password="")
    except OSError:
        return False
    return True


async def test_pair_is_refused_only_if_openssl_no_longer_loads_it(tmp_path):
    outcomes, wrong = collections.Counter(), []
    for seed in range(LAYOUTS):
        rng = random.Random(seed)
        names = rng.choice(NAMES)
        before = {names[1]: b"", names[0]: FORMER.crt}
        before[names[1]] += FORMER.key
        fields, steps = layout(rng, names)
        loads = openssl_loads(tmp_path, fields, names)
        found = await checks.check(fields, before, NOW)
        # A truncated block is refused even where OpenSSL skips it.
        defect = [finding for finding in found if not loads or finding.code != "pem_truncated"]
        # OpenSSL finds a key after some damaged blocks and not after others, so those are accepted.
        follows_damage = names[0] != names[1] and any(edits for name, _, _, edits in steps[:-1] if name == names[1])
        is_caught = defect or follows_damage
        outcomes[loads] += 1
        if defect if loads else not is_caught:
            wrong.append((seed, defect, steps))
    assert not wrong
    assert min(outcomes[True], outcomes[False]) > LAYOUTS / 5


CUTS = {
    "in the first line": lambda block: block[:15],
    "in the data": lambda block: block[:100],
    "without the first line": lambda block: block.partition(b"\n")[2],
    "without a line of data": lambda block: re.sub(rb"\n.{64}", b"", block, count=1),
}


@pytest.mark.parametrize("cut", CUTS)
@pytest.mark.parametrize("damaged", ["intermediate", "root", "block after the key"])
async def test_truncated_block_after_a_whole_one_is_found(damaged, cut):
    middle = issue("intermediate", ROOT, ca=True, days=1000)
    leaf = issue("web", middle)
    before = {"tls.crt": leaf.crt + middle.crt + ROOT.crt, "tls.key": leaf.key}
    changes = {
        "intermediate": {"tls.crt": leaf.crt + CUTS[cut](middle.crt)},
        "root": {"tls.crt": leaf.crt + middle.crt + CUTS[cut](ROOT.crt)},
        "block after the key": {"tls.key": leaf.key + CUTS[cut](leaf.crt)},
    }
    fields = before | changes[damaged]
    assert (await checks.check(fields, before, NOW))[0].code == "pem_truncated"
