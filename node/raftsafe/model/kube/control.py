"""Names the service account of safe-control, which runs in the store's namespace."""

from typing import Final

ACCOUNT: Final = "safe-control"
DEFAULT_NAMESPACE: Final = "raftsafe"
