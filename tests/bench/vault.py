"""Measures raftsafe beside Vault and Vault Agent on loopback, and prints one table with the settings of both.

    python -m tests.bench.vault [--quick] [--json FILE] [--only ROW]...

Rows: put, memory, kill, change. They are skipped unless `vault` is on PATH or tests/lab/kms/install has installed it.
Run it on an idle host; `memory` needs root. The exit code is 0 whatever the figures are, 1 if a row failed,
and 3 if Vault is missing.

A change costs raftsafe more than a new secret, because it also decrypts the previous version for its content checks,
and keeps it in the history. In the rows for new secrets, a run's PUTs after the first 5,000 at a node are changes. A
root token makes Vault's requests cheaper than a token with a policy, and raftsafe has no such token. Every raftsafe
node validates and encrypts its own clients' requests on one CPU, whereas Vault's active node does all that work on all
CPUs.

To see where a change spends its time, run `py-spy record --gil` on the leader. No single step dominates.
"""

import sys

from .peers import vault
from .plan import VAULT, VAULT_QUICK
from .rows import beside_vault, vault_puts
from .runner import run_rows

ROWS = {
    "put": vault_puts.run,
    "memory": beside_vault.memory,
    "kill": beside_vault.kill,
    "change": beside_vault.change,
}
BOTH = (
    "both: three nodes on loopback, Raft with fsync on the same disk, encryption at rest, TLS for clients and peers, "
    "an audit log in a file on tmpfs, a token that is authorized for every request"
)
DIFFERENCES = (
    "differences: Vault audits the request and the response, and fails a request that it cannot audit; we write one "
    "line per change. Vault's token has a policy for one path, unless a line says otherwise; ours is a service "
    "account token, and a stand-in for the API server answers the reviews, which nodes cache. "
    "The Agent reads its token from a file instead of logging in"
)


def main() -> int:
    version = vault.version()
    settings = (BOTH, f"{version}: {vault.SETTINGS}", DIFFERENCES) if version else ()
    return run_rows("Measures raftsafe beside Vault; see the module.", ROWS, VAULT, VAULT_QUICK, settings=settings)


if __name__ == "__main__":
    sys.exit(main())
