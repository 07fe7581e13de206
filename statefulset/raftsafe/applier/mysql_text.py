"""The password verifiers of MySQL and MariaDB, and the output of SHOW GRANTS. Pure.

MySQL's verifiers have the format CRYPT5. According to its documentation, a user must change the password if
`caching_sha2_password_enforce_storage_format` enforces another.
"""

import hashlib
import re
from typing import Final, NamedTuple

SALT_CHARACTERS: Final = 20
_ROUNDS: Final = 5000
_BASE64: Final = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_BYTE_ORDER: Final = (
    *((0, 10, 20), (21, 1, 11), (12, 22, 2), (3, 13, 23), (24, 4, 14)),
    *((15, 25, 5), (6, 16, 26), (27, 7, 17), (18, 28, 8), (9, 19, 29), (31, 30)),
)
_QUOTED: Final = r"`(?:[^`]|``)*`|'(?:[^'\\]|\\.|'')*'"


def native_verifier(password: bytes) -> str:
    """Return what mysql_native_password stores."""
    return "*" + hashlib.sha1(hashlib.sha1(password).digest()).hexdigest().upper()  # noqa: S324


def sha2_verifier(password: bytes, salt: str) -> str:
    """Return what caching_sha2_password stores."""
    return f"$A${_ROUNDS // 1000:03X}${salt}{sha256_crypt(password, salt.encode())}"


def sha256_crypt(password: bytes, salt: bytes, rounds: int = _ROUNDS) -> str:
    """Return the digest of SHA-crypt. libc and the libraries cut the salt at 16 bytes, and MySQL uses 20."""

    def sha(data: bytes) -> bytes:
        return hashlib.sha256(data).digest()

    def repeat(digest: bytes, length: int) -> bytes:
        return (digest * (length // len(digest) + 1))[:length]

    alternate = sha(password + salt + password)
    by_bits = b"".join(alternate if bit == "1" else password for bit in reversed(f"{len(password):b}"))
    digest = sha(password + salt + repeat(alternate, len(password)) + by_bits)
    key = repeat(sha(password * len(password)), len(password))
    salted = repeat(sha(salt * (16 + digest[0])), len(salt))
    for number in range(rounds):
        first, last = (key, digest) if number % 2 else (digest, key)
        digest = sha(first + (salted if number % 3 else b"") + (key if number % 7 else b"") + last)
    groups = ((int.from_bytes(bytes(digest[at] for at in group)), len(group) + 1) for group in _BYTE_ORDER)
    return "".join(_BASE64[bits >> 6 * place & 63] for bits, places in groups for place in range(places))


class Grant(NamedTuple):
    """A statement that gives an account its privileges, without that account."""

    before: str
    after: str = ""

    @property
    def needs(self) -> str:
        """The statement that lets the applier run this one, with ACCOUNT in place of the applier's."""
        verb, _, what = self.before.rstrip().rpartition(" ")[0].partition(" ")
        if verb == "SET":
            return "GRANT UPDATE ON mysql.* TO ACCOUNT"
        is_role = " ON " not in mask_quoted(what)
        return f"GRANT {what} TO ACCOUNT WITH {'ADMIN' if is_role else 'GRANT'} OPTION"


def mask_quoted(text: str) -> str:
    """Blank out quoted text, so that a name cannot pose as a keyword."""
    return re.sub(_QUOTED, lambda match: "_" * len(match[0]), text)


def parse_grant(line: str) -> Grant | None:
    """Return a line of SHOW GRANTS without its account and hash, or None if there is nothing to copy."""
    masked = mask_quoted(line)
    account = re.search(r" (TO|FROM|FOR) ", masked)
    if account is None or masked.startswith(("GRANT USAGE ON *.* ", "GRANT PROXY ON ")):
        return None
    option = re.search(r" WITH (GRANT|ADMIN) OPTION", masked[account.end() :])
    return Grant(line[: account.end()], option[0] if option else "")
