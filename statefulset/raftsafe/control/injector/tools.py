"""Warns about other tools whose annotations show that they rely on a replaced Secret. Pure.

A tool that only adds references to the pod needs no warning, because those are replaced like the pod's own. Nor does
Datadog's `%%env_NAME%%`, which is a variable of the agent.
"""

import fnmatch
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from raftsafe.control.injector import restart
from raftsafe.control.injector.annotations import list_items
from raftsafe.control.injector.pods import Pod

_API_READERS: Final = {
    "ad.datadoghq.com/": re.compile(r"ENC\[k8s_secret@([\w%-]+)/([\w.-]+)/"),
    "co.elastic.": re.compile(r"\$\{kubernetes(?:_secrets)?\.([\w-]+)\.([\w-]+)\."),
}
"""By the prefix of a monitoring agent's annotations, how they name a namespace and a Secret."""
_RELOADER_ALL: Final = (
    "reloader.stakater.com/auto",
    "secret.reloader.stakater.com/auto",
    "reloader.stakater.com/search",
)
_RELOADER_NAMED: Final = "secret.reloader.stakater.com/reload"
_RELOADER_EXCLUDED: Final = "secrets.exclude.reloader.stakater.com/reload"
_MAX_WILDCARDS: Final = 32
_MAX_NAME_CHARS: Final = 253
_WAVE: Final = "wave.pusher.com/update-on-config-change"


def reader_warnings(pod: Pod, namespace: str, replaced: Collection[str]) -> Iterator[str]:
    """Yield a warning for each replaced Secret that an annotation tells an agent to read from the API server."""
    secrets = set(replaced)
    for key, text in (pod["metadata"].get("annotations") or {}).items():
        for reference in (pattern for prefix, pattern in _API_READERS.items() if key.startswith(prefix)):
            named = {name for place, name in reference.findall(text) if place in (namespace, "%%kube_namespace%%")}
            for name in sorted(named & secrets):
                yield (
                    f"{key}: the agent reads the Secret {name} through the Kubernetes API, where it is not replaced; "
                    "keep that Secret up to date, or give the agent its own"
                )


def restarter_warnings(workload_annotations: Mapping[str, str], pod: Pod, replaced: Collection[str]) -> Iterator[str]:
    """Yield a warning for each tool that restarts the workload when one of these Secrets of its pods changes."""
    pod_annotations = pod["metadata"].get("annotations") or {}
    if replaced and workload_annotations.get(_WAVE) == "true":
        yield (
            f"{_WAVE}: Wave sees no changes in the store, and can keep pods Pending once a Secret is deleted; use "
            f"`{restart.NOTIFY}: restart` instead for {', '.join(sorted(replaced))}"
        )
    if pod_annotations.get(restart.NOTIFY, "").strip() not in ("", "none"):
        return
    if watched := _watched_by_reloader({**pod_annotations, **workload_annotations}, replaced):
        yield (
            f"add `{restart.NOTIFY}: restart` to the pod template: Reloader (reloader.stakater.com) does not see "
            f"changes of {', '.join(sorted(watched))} in the store"
        )


def _watched_by_reloader(annotations: Mapping[str, str], secrets: Collection[str]) -> set[str]:
    candidates = set(secrets).difference(list_items(annotations.get(_RELOADER_EXCLUDED, "")))
    if any(annotations.get(key, "").lower() == "true" for key in _RELOADER_ALL):
        return candidates
    # The names are regular expressions, which could block the webhook. Only their wildcards are interpreted.
    patterns = list_items(annotations.get(_RELOADER_NAMED, "").replace(".*", "*").replace(".+", "?*"))
    wildcards = [pattern[:_MAX_NAME_CHARS] for pattern in patterns if "*" in pattern][:_MAX_WILDCARDS]
    return candidates.intersection(patterns).union(*(fnmatch.filter(candidates, pattern) for pattern in wildcards))
