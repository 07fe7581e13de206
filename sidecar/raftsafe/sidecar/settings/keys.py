"""Names the fields in a rendered file, and the variables of a pod or of `safe run`. Pure.

A rule that names exactly one secret uses the field's name. Any other rule puts the secret's name before it, and for
another namespace's secret the namespace too. If a secret's only field is `value`, the key is the secret's name.
"""

import re
from collections.abc import Collection

from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire import names


def path(rule: RenderRule, secret: str, field: str, fields: Collection[str], own_namespace: str) -> tuple[str, ...]:
    """Return the key of one of a secret's `fields`, outermost part first.

    A secret with only the field `value` uses its name as the key. Other fields use their own names if the rule lists
    exactly one secret. Otherwise they are nested under the secret's name, and under its namespace if that is not the
    pod's. The structure thus depends on the rule, and not on how many secrets exist.
    """
    is_single_secret = len(rule.secrets) == 1
    namespace, _, base = secret.partition("/")
    prefix = (base,) if namespace == own_namespace or is_single_secret else (namespace, base)
    if field == names.PLAIN_FIELD and len(fields) == 1:
        return prefix
    return (field,) if is_single_secret else (*prefix, field)


def variable_name(text: str) -> str:
    """Convert text to a variable name (XBD 8.1): upper case, with `_` for invalid characters and before a digit."""
    name = re.sub(r"[^A-Z0-9_]", "_", text.upper())
    return f"_{name}" if name[:1].isdigit() else name
