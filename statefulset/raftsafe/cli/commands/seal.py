"""`safe seal`: print a SafeSecret manifest whose values only the store can decrypt. No value is sent anywhere."""

from pathlib import Path
from typing import Any

import click
from msgspec.structs import replace

from raftsafe.cli import arguments, options, parsing
from raftsafe.cli.advice import write_report
from raftsafe.cli.input import files, times
from raftsafe.cli.input.fields import VALUE_SECTIONS, FieldValues, Sources, source_options
from raftsafe.cli.sealing import public_key, seal
from raftsafe.client import accounts, attributes
from raftsafe.client.advice import write_notes
from raftsafe.client.errors import REFUSED, ClientError, usage
from raftsafe.model import suspicious
from raftsafe.model.api import routes
from raftsafe.model.attributes import Attributes
from raftsafe.terminal import output
lazy from raftsafe.install import manifests

DELETION_POLICIES = ("Delete", "Retain")
MAX_ANNOTATIONS_BYTES = 256 << 10
"""The limit for the annotations of an object. `kubectl apply` copies the manifest into one, except with
--server-side.
"""
_ANY_NAMESPACE = "default"
"""Stands in for the namespace of a SafeSecret while the name of a service account is validated."""


def manifest(
    name: str,
    sealed: dict[str, str],
    grants: tuple[str, ...],
    change: Attributes,
    policy: str,
    canary: bool = False,
    pause: bool = False,
    allow_suspicious: bool = False,
) -> dict[str, Any]:
    """Build the SafeSecret resource (raftsafe.io/v1alpha1, see statefulset/base/crd.yaml).

    `sealed` is the encrypted value of each field, `change` has the attributes such as the expiry, and `policy` is the
    deletionPolicy. Without one, the manifest has none, so that as a patch it keeps that of its base.
    """
    namespace, _, short_name = name.partition("/")
    # Kustomize and Helm do not rewrite a namespace in the spec, so it would follow the manifest to other environments.
    own_prefix = f"{namespace}/"
    if isinstance(change.applier, str):
        change = replace(change, applier=change.applier.removeprefix(own_prefix))
    spec: dict[str, Any] = {"sealed": sealed} if sealed else {}
    if grants:
        spec["grants"] = list(dict.fromkeys(grant.removeprefix(own_prefix) for grant in grants))
    if canary:
        spec["canary"] = True
    if pause:
        spec["pause"] = True
    if allow_suspicious:
        spec["allowSuspicious"] = True
    spec |= attributes.to_spec(change)
    if policy:
        spec["deletionPolicy"] = policy
    return {
        "apiVersion": "raftsafe.io/v1alpha1",
        "kind": "SafeSecret",
        "metadata": {"name": short_name, "namespace": namespace},
        "spec": spec,
    }


class _Grant(arguments.Workload):
    """A grant that may omit its namespace."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        super().convert(accounts.qualified(str(value), _ANY_NAMESPACE), param, ctx)
        return str(value)


def _check_applier(_ctx: click.Context, _param: click.Parameter, text: str | None) -> str | None:
    if text is None or text == times.NEVER:
        return None
    try:
        times.parse_attribute("applier", accounts.qualified(text, _ANY_NAMESPACE), 0)
    except ValueError:
        raise click.BadParameter("expected NAMESPACE/SERVICEACCOUNT, SERVICEACCOUNT, or never") from None
    return text


@click.command("seal", cls=parsing.ValueCommand, sections=VALUE_SECTIONS)
@click.argument("name", type=arguments.SECRET, metavar="NAMESPACE/NAME", required=False)
@source_options
@options.allow_suspicious_option
@click.option(
    "--for",
    "grants",
    multiple=True,
    type=_Grant(),
    metavar="[NAMESPACE/]ACCOUNT",
    help="Grant it to this service account. Repeatable. Default: the grants in the store are unchanged.",
)
@times.time_options
@click.option(
    "--applier",
    metavar="[NAMESPACE/]ACCOUNT",
    callback=_check_applier,
    help="Give each new version to this service account first, and to the others once its verify has confirmed it. "
    "Default: unchanged.",
)
@options.canary_option
@options.pause_option
@click.option(
    "--deletion-policy",
    type=click.Choice(DELETION_POLICIES),
    help="With Delete, removing the SafeSecret deletes a secret that it has created and that no workload uses. "
    "Default: the manifest omits it, which means Retain.",
)
@click.option(
    "--sealing-key",
    "key",
    type=arguments.PATH,
    metavar="PATH",
    help="The store's public key. Default: request it.",
)
@click.option("--print-key", is_flag=True, help="Print the store's public key, to be kept beside the manifests.")
@click.option(
    "--timeout",
    type=options.Seconds(min=0.1),
    default=10.0,
    metavar="SECONDS",
    help="Timeout for requests to the store.",
)
def seal_(
    name: str | None,
    grants: tuple[str, ...],
    change: Attributes,
    canary: bool,
    deletion_policy: str | None,
    key: Path | None,
    print_key: bool,
    timeout: float,
    pause: bool = False,
    applier: str | None = None,
    allow_suspicious: bool = False,
    **sources: Any,
) -> None:
    """Print a SafeSecret that can be committed to Git. Only this store can decrypt its values, and only as these fields
    of this secret.

    \b
      safe seal --print-key > sealing.pub
      safe seal payments/db --sealing-key sealing.pub --for api < password > db.yaml
      kubectl apply -f db.yaml

    A service account without a namespace is in that of the SafeSecret. --allow-suspicious sets `allowSuspicious` in it,
    and so does --allow-empty if a value is empty.

    Values come from the same sources as for `safe put`, and are not sent anywhere. Sealing the same value twice gives
    different output. With --rotate-every or --overlap, the fields of --generate are declared instead of sealed, and the
    store generates them. --show-generated prints to standard error, so that no value ends up in the manifest.
    """
    if pause and not canary:
        raise usage("only a canary can be paused", "add --canary")
    if applier:
        change = replace(change, applier=applier)
    in_store = attributes.rotates(change)
    key_text = "" if in_store and not print_key else _load_public_key(key, timeout)  # generated fields need no key
    if print_key:
        output.say(key_text.strip())
        return
    if name is None:
        hint = "specify the secret: safe seal NAMESPACE/NAME; for a Kubernetes Secret as JSON, add --from-json -"
        raise usage("no secret name was given", hint)
    values = FieldValues(Sources(**sources), in_store=in_store)
    if not allow_suspicious:
        _refuse_mistakes(name, values, allow_empty=sources["allow_empty"])
    has_wanted_blank = sources["allow_empty"] and not all(value.strip() for value in values.data.values())
    write_report.warn(name, write_notes.about_patterns(values.given_patterns))
    # With rotation settings, the key was not loaded above. It is needed after all if some fields are not generated.
    sealed = seal(public_key(key_text or _load_public_key(key, timeout)), name, values.data) if values.data else {}
    change = attributes.with_patterns(change, values.patterns, canary)
    document = manifest(
        name, sealed, grants, change, deletion_policy or "", canary, pause, allow_suspicious or has_wanted_blank
    )
    manifest_text = manifests.render([document]).strip()
    output.say(manifest_text)
    for field, value in values.values_to_show.items():
        output.note_verbatim(f"{field}={value}")
    if len(manifest_text) > MAX_ANNOTATIONS_BYTES - 1024:
        output.note("this is too large for a plain `kubectl apply`: use `kubectl apply --server-side`")


def _refuse_mistakes(name: str, values: FieldValues, *, allow_empty: bool) -> None:
    """Raise ClientError for a value that the store would refuse only after it has been committed to Git."""
    for field, value in sorted(values.data.items()):
        if allow_empty and value.isspace():
            continue
        if mistake := suspicious.find_mistake(field, value):
            refusal = suspicious.refusal(name, mistake.cause, mistake.remedy)
            raise ClientError(refusal.message, code=refusal.code, exit_code=REFUSED, hint=refusal.hint)


def _load_public_key(key: Path | None, timeout: float) -> str:
    """Return the store's public sealing key, from the file if one is given, and otherwise from the store."""
    if key is None:
        with options.client(timeout) as client:
            return client.get(routes.SEALING_KEY).data.key
    return files.read_key_text(key, "the file with the public key", "--sealing-key")
