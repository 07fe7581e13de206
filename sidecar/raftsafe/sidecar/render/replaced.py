"""Renders what the kubelet would have made of a Kubernetes Secret: a volume's files, or a container's variables.

The result is a *bundle*: one rendered file that holds all files of a directory, which files/mounted.py unpacks. The
directory loses its content when a required secret is withdrawn. While a required key is missing, a volume has the other
files, and a container has no variables to start with.

The kubelet's rules are in MakePayload (pkg/volume/secret) and makeEnvironmentVariables (pkg/kubelet).
"""

from collections.abc import Iterator

from raftsafe.sidecar.files.mirror import Files, pack
from raftsafe.sidecar.files.snapshots import File
from raftsafe.sidecar.render.formats import Fields, RenderError, Secrets, check_variable
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.settings.replacement import VALUES_FILE, Variables, VariableSource, Volume, VolumeSource


def render(rule: RenderRule, secrets: Secrets) -> bytes:
    """Return the bundle of a volume or a container. `secrets` lacks only optional ones. Raises RenderError."""
    try:
        if isinstance(rule.replaces, Volume):
            return pack(_volume_files(rule.replaces, secrets))
        return pack({VALUES_FILE: File(b"".join(_variable_records(rule.replaces, secrets)), 0o444)})
    except RenderError as error:
        raise RenderError(f"{rule.title}: {error}") from None


def as_optional(volume: Volume) -> Volume:
    """Return the volume with no required key or path."""
    return Volume(tuple(source._replace(optional=True) for source in volume.sources))


def _has_key(source: VariableSource | VolumeSource, fields: Fields, key: str) -> bool:
    """Return whether the secret has this key. Raises RenderError if it does not, and the reference is required."""
    if key not in fields and not source.optional:
        remedy = f"unless a canary is adding it, run `safe patch {source.secret} --field {key}`"
        raise RenderError(f"{source.secret} has no field {key}; {remedy}")
    return key in fields


def _volume_files(volume: Volume, secrets: Secrets) -> Files:
    """Return a volume's files. Of two with the same path, the later one wins."""
    files: dict[str, File] = {}
    for source in volume.sources:
        fields = secrets.get(source.secret, {})
        if not source.items:
            files |= {key: File(data, source.mode) for key, data in fields.items()}
        for item in source.items:
            if _has_key(source, fields, item.key):
                files[item.path] = File(fields[item.key], item.mode)
    for path in files:
        if any(other.startswith(f"{path}/") for other in files):
            raise RenderError(f"{path} would be both a file and a directory")
    for path in volume.required_paths:
        if not any(f"{other}/".startswith(f"{path}/") for other in files):
            sources = ", ".join(source.secret for source in volume.sources)
            raise RenderError(f"{sources} has no field for the file {path}, which a container mounts with subPath")
    return files


def _variable_records(sources: Variables, secrets: Secrets) -> Iterator[bytes]:
    """Yield the records that the launcher reads: `POSITION NAME=value`, or `POSITION NAME` for an override."""
    for source in sources:
        if not source.secret:
            yield f"{source.position} {source.name}\0".encode()
            continue
        fields = secrets.get(source.secret, {})
        if source.key:
            variables = {source.name: fields[source.key]} if _has_key(source, fields, source.key) else {}
        else:
            variables = {source.name + key: fields[key] for key in sorted(fields)}
        for name, value in variables.items():
            check_variable(name, value, "mount the Secret as a volume")
            yield f"{source.position} {name}=".encode() + value + b"\0"
