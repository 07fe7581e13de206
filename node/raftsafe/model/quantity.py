"""Parses the quantities of Kubernetes. Pure.

https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/quantity/
"""

import re
from decimal import Context, Decimal
from typing import Final

_NUMBER: Final = r"[+-]?(?:[0-9]{1,99}(?:\.[0-9]{0,99})?|\.[0-9]{1,99})"
_QUANTITY: Final = rf"({_NUMBER})([KMGTPE]i|[numkMGTPE]?|[eE][+-]?[0-9]{{1,3}})"
_UNITS: Final = {
    **{unit: Decimal(1000) ** power for power, unit in enumerate(("n", "u", "m", "", *"kMGTPE"), -3)},
    **{f"{unit}i": Decimal(1024) ** power for power, unit in enumerate("KMGTPE", 1)},
}
_EXACT: Final = Context(prec=256)
"""It has room for all digits of any number times any unit."""


def parse(text: str) -> Decimal | None:
    """Return the exact value of a quantity such as 16Mi, 0.5, 250m or 1e3, or None for any other text."""
    if not (match := re.fullmatch(_QUANTITY, text)):
        return None
    number, suffix = match.groups()
    # A suffix that is not a unit is an exponent, such as e3.
    return _EXACT.multiply(Decimal(number), _UNITS[suffix]) if suffix in _UNITS else Decimal(text)
