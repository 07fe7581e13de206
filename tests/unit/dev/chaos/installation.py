"""The objects of an installation that `safe chaos` can target."""

from typing import Any

from raftsafe.install import manifests


def installed(**options: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """StatefulSet and webhook of an installation that safe-control has put in force."""
    documents = manifests.install(manifests.load(), manifests.Options(**options))
    (found,) = (each for each in documents if each["kind"] == "StatefulSet")
    (hook,) = (each for each in documents if each["kind"] == "MutatingWebhookConfiguration")
    hook["webhooks"][0]["clientConfig"]["caBundle"] = "Zm9v"
    return found, hook
