"""Step f: verify that each kind of wrong credential is refused with its own error code."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftsafe.client.errors import REFUSED
from raftsafe.dev.check.context import Context, StepError, StepResult
from raftsafe.dev.issuer import SigningKey
from raftsafe.install.installation import ADMIN_AUDIENCE, DELIVERY_AUDIENCE

DEADLINE_SECONDS = 4.0
"""How long a sidecar waits for its secrets. A sidecar without a grant can connect, and fails only after this time."""


@dataclasses.dataclass(frozen=True)
class Case:
    """A sidecar that must be refused with `code`."""

    name: str
    code: str
    token: str = dataclasses.field(repr=False)
    want: tuple[str, ...] = ()
    """The secrets that the sidecar asks for."""


def cases(context: Context) -> list[Case]:
    """Build one case for each way in which a credential can be wrong."""
    issuer = context.cluster.issuer
    # Neither key is the issuer's. The forged one claims the ID of the issuer's key.
    forged = SigningKey(issuer.key.id)
    unknown = SigningKey()

    def web(**other: object) -> str:
        """Sign a token for the service account `web`. It is valid, except for what `other` overrides."""
        return issuer.token("demo", "web", **{"audience": DELIVERY_AUDIENCE, "pod": "refused", **other})  # type: ignore[arg-type]

    stranger = issuer.token("demo", "stranger", audience=DELIVERY_AUDIENCE, pod="refused")
    return [
        Case("stranger", "not_granted", stranger, ("demo/text",)),
        Case("expired", "token_expired", web(lifetime=-120)),
        Case("audience", "token_audience", web(audience=ADMIN_AUDIENCE)),
        Case("forged", "token_signature", web(key=forged)),
        Case("unknown-key", "token_key_unknown", web(key=unknown)),
    ]


def refused(context: Context) -> StepResult:
    """f: each wrong credential is refused with its own reason, and nothing is written."""
    all_cases = cases(context)
    with ThreadPoolExecutor(len(all_cases)) as pool:
        for problem in pool.map(lambda case: _run_case(context, case), all_cases):
            if problem is not None:
                raise problem
    _verify_admin_api_refuses_workload(context)
    line = f"refused, each for its own reason and with nothing written: {', '.join(case.code for case in all_cases)}"
    return StepResult(
        f"{line}; a workload's token at the admin API: token_audience", {"codes": [c.code for c in all_cases]}
    )


def _run_case(context: Context, case: Case) -> StepError | None:
    """Run a sidecar with the case's token. Return an error unless it is refused as expected and writes nothing."""
    target = context.cluster.folders.mount(f"refused-{case.name}")
    done = context.cluster.init_sidecar(case.name, case.token, target, want=case.want, deadline=DEADLINE_SECONDS)
    context.printed += [done.out, done.err]
    if done.code != REFUSED or f"({case.code})" not in done.err:
        seen = f"exit code {done.code}: {done.err.strip()}"
        return StepError(f"the sidecar `{case.name}` to exit with code {REFUSED} and ({case.code})", seen)
    if written := values_in(target):
        return StepError(f"nothing written for the sidecar `{case.name}`", ", ".join(written))
    return None


def values_in(target: Path) -> list[str]:
    """Return the names of the secret files below `target`. The status and the manifest start with two dots."""
    return sorted(path.name for path in target.rglob("*") if path.is_file() and not path.name.startswith(".."))


def _verify_admin_api_refuses_workload(context: Context) -> None:
    """Verify that the admin API refuses a workload's token, whose audience is the delivery listener."""
    web = context.web.token_file
    done = context.cluster.safe("list", env={"SAFE_TOKEN_FILE": str(web)})
    if done.code != REFUSED or "token_audience" not in done.err:
        raise StepError(
            "`safe list` with a workload's token to be refused (token_audience)", f"code {done.code}: {done.err}"
        )
