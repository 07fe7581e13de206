"""Keeps a container's replaced variables from its other users. Pure.

sidecar/settings/replacement.py explains the hidden name. The sidecar and the launcher come from one image, so those of
an older release ignore it together.
"""

import hashlib
from collections.abc import Collection

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import Options
from raftsafe.control.injector.pods import Pod
from raftsafe.sidecar.settings import replacement


def hidden_name(pod: Pod, request_uid: str) -> str:
    """Return the hidden name. A pod with a sidecar keeps its own, which is "" if an older webhook has injected it.

    The API server draws the UID of each review at random. The pod's UID would not do, because every process can read it
    in /proc/self/mountinfo.
    """
    if (sidecar := pods.sidecar(pod)) is None:
        return hashlib.sha256(request_uid.encode()).hexdigest()[:32]
    values = {variable["name"]: variable.get("value") for variable in sidecar.get("env") or ()}
    return values.get(replacement.HIDDEN_NAME_VARIABLE) or ""


def settings(pod: Pod, launched: Collection[str], options: Options, name: str) -> dict[str, str]:
    """Return the sidecar's variables that protect those of the `launched` containers. `name` is the hidden name."""
    found = {replacement.HIDDEN_NAME_VARIABLE: name} if name else {}
    if _is_for_fs_group(pod, options):
        found[replacement.RESTRICTED_VARIABLE] = ",".join(sorted(launched))
    return found


def _is_for_fs_group(pod: Pod, options: Options) -> bool:
    """Return whether `file-mode` limits the files to the pod's fsGroup, in which every container starts."""
    group = pods.security_context(pod).get("fsGroup")
    has_that_group = group is not None and options.environment.get("SAFE_FILE_GROUP", str(group)) == str(group)
    return has_that_group and options.file_mode & 0o044 == 0o040
