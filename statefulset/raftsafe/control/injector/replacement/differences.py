"""Warns where a pod's manifest shows that it will not behave as it does with Secrets. Pure.

These differences get no warning. An ephemeral container finds a replaced volume empty. If a required key is removed,
the volume's other files are still updated, and a container that needs it as a variable exits with 125 at its next
start. A `subPath` for a missing key keeps the pod from starting, where the kubelet would mount an empty directory. An
`exec` startup probe whose program does not exist restarts a container that has replaced variables. If a container fills
its writable `/.raftsafe/started`, new values stop arriving, but removals still work.

If another webhook copies the variables into its own container, that container needs a `command` or an entrypoint too.
A webhook that adds a reference to the Secret can add it a second time, unless it has `reinvocationPolicy: Never`.

A replaced secret has no files in the ordinary directory, and is in a rendered file only if its rule names it. Listing
it in `raftsafe.io/secrets` lifts both restrictions. A template that requires it, and whose rule does not list it, has
the same effect.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector import pods, tools
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options
from raftsafe.control.injector.pods import Pod
from raftsafe.sidecar.settings.replacement import Replacement

_HOOK_ANNOTATIONS: Final = frozenset({"helm.sh/hook", "argocd.argoproj.io/hook"})
"""A pod with one of these is created again for each release."""


def warnings(pod: Pod, plan: Replacement, options: Options, namespace: str) -> Iterator[str]:
    """Yield the warnings for a pod, as it was before this review, whose references are replaced as in `plan`."""
    yield from tools.reader_warnings(pod, namespace, options.replace_secrets)
    if (plan.containers or plan.volumes) and _may_be_applied_again(pod):
        yield (
            f"{PREFIX}{REPLACE_SECRETS}: applying this Pod again will fail, because its references are rewritten and "
            "its spec is immutable; use `kubectl replace --force`, or a Deployment or Job"
        )


def _may_be_applied_again(pod: Pod) -> bool:
    metadata = pod["metadata"]
    is_generated = metadata.get("ownerReferences") or metadata.get("generateName") or pods.sidecar(pod)
    return bool(metadata.get("name")) and not is_generated and _HOOK_ANNOTATIONS.isdisjoint(metadata["annotations"])
