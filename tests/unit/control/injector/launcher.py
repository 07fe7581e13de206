"""Pods with `raftsafe.io/replace-secrets`, and the variables that the kubelet and the real launcher give them."""

import subprocess

from raftsafe.sidecar.settings import replacement


def web(name="web", **fields):
    return {"name": name, "image": "web:1", "command": ["/web"], **fields}


def secret_references(part):
    if isinstance(part, list):
        return {name for item in part for name in secret_references(item)}
    if not isinstance(part, dict):
        return set()
    bodies = [part[key] for key in ("secret", "secretRef", "secretKeyRef") if key in part]
    return {body.get("name") or body["secretName"] for body in bodies} | secret_references(list(part.values()))


def expand(text, values):
    result, position = "", 0
    while position < len(text):
        if text.startswith("$$", position):
            result, position = result + "$", position + 2
        elif text.startswith("$(", position) and (end := text.find(")", position)) > 0:
            result, position = result + values.get(text[position + 2 : end], text[position : end + 1]), end + 1
        else:
            result, position = result + text[position], position + 1
    return result


def kubelet(container, objects):
    """Return the container's variables and its expanded command. `objects` are the Secrets and ConfigMaps by name."""
    values = {}
    for source in container.get("envFrom", ()):
        fields = objects.get((source.get("secretRef") or source["configMapRef"])["name"], {})
        values |= {source.get("prefix", "") + key: value for key, value in fields.items()}
    for entry in container.get("env", ()):
        (reference,) = entry.get("valueFrom", {"": None}).values()
        if reference is None:
            values[entry["name"]] = expand(entry.get("value", ""), values)
        elif "fieldPath" in reference:
            values[entry["name"]] = "pod"
        elif reference["key"] in objects.get(reference["name"], {}):
            values[entry["name"]] = objects[reference["name"]][reference["key"]]
    return values, [expand(word, values) for word in (*container.get("command", ()), *container.get("args", ()))]


def as_text(fields):
    return {key: value.decode(errors="replace") for key, value in fields.items()}


def launch(programs, directory, mode, command, values):
    """Run the launcher. If `values` name a hidden directory, that leads to the file of write_values()."""
    if name := values.get("RAFTSAFE_KEEP_0_HIDDEN_NAME"):
        hidden = directory / replacement.VARIABLES / replacement.HIDDEN / name
        if not hidden.exists():
            hidden.parent.mkdir(exist_ok=True)
            hidden.symlink_to("..")
    done = subprocess.run([programs[0], mode, directory, *command], env=values, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    return done.stdout


def write_values(directory, records):
    for part in (replacement.VARIABLES, replacement.STARTED):
        (directory / part).mkdir(exist_ok=True)
    (directory / replacement.VARIABLES / replacement.VALUES_FILE).write_bytes(records)
