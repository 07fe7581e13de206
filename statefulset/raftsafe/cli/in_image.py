"""The error for a command whose code the images leave out (install/images/prune)."""

from pathlib import Path

from raftsafe.client.errors import USAGE, ClientError


def refuse_in_image(command: str, *, extra: str = "cli", exit_code: int = USAGE) -> None:
    """Raise ClientError if this is an image's copy of raftsafe. Every other copy has the recipes of the images."""
    if not (Path(__file__).parents[1] / "install" / "images").is_dir():
        hint = f"run it on your own computer, after `pip install 'raftsafe[{extra}]'`"
        message = f"raftsafe's images do not include `safe {command}`"
        raise ClientError(message, code="usage", exit_code=exit_code, hint=hint)
