"""Warns about other tools whose annotations show that they rely on a replaced Secret. Pure.

A tool that only adds references to the pod needs no warning, because those are replaced like the pod's own. Nor does
Datadog's `%%env_NAME%%`, which is a variable of the agent.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

from raftsafe.control.injector.pods import Pod

_API_READERS: Final = {
    "ad.datadoghq.com/": re.compile(r"ENC\[k8s_secret@([\w%-]+)/([\w.-]+)/"),
    "co.elastic.": re.compile(r"\$\{kubernetes(?:_secrets)?\.([\w-]+)\.([\w-]+)\."),
}
"""By the prefix of a monitoring agent's annotations, how they name a namespace and a Secret."""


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
