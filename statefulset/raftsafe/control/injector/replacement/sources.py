"""Finds the entry of `envFrom` or `env` that decides a variable, without searching all of them. Pure."""

from collections.abc import Iterable
from typing import Final

from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, PodDenied
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.sidecar.settings.render_rules import MAX_VARIABLE_BYTES
from raftsafe.sidecar.settings.replacement import VariableSource
from raftsafe.sidecar.wire import names

TOO_MANY_REFERENCES: Final = (
    f"annotation {PREFIX}{REPLACE_SECRETS}: the pod has too many references to pass them to the sidecar, in a variable "
    f"of at most {MAX_VARIABLE_BYTES >> 10} KiB; replace fewer Secrets"
)
_MIN_ENCODED_BYTES: Final = len('[0,"","","",true,""]')


class Sources:
    """The sources of one container's variables, which are added in the order of their positions."""

    def __init__(self, sources: Iterable[VariableSource] = ()) -> None:
        self.all: list[VariableSource] = []
        self._by_name: dict[str, VariableSource] = {}
        self._by_prefix: dict[str, VariableSource] = {}
        self._prefixes = Prefixes()
        self._encoded_bytes = 0
        for source in sources:
            self.add(source)

    def add(self, source: VariableSource) -> None:
        """Raises PodDenied as soon as the sidecar could not be told about all of them."""
        self._encoded_bytes += _MIN_ENCODED_BYTES + len(source.name + source.secret + source.key + source.anchor)
        if self._encoded_bytes > MAX_VARIABLE_BYTES:
            raise PodDenied(TOO_MANY_REFERENCES)
        self.all.append(source)
        if source.secret and not source.key:
            self._by_prefix[source.name] = source
            self._prefixes.add(source.name)
        else:
            self._by_name[source.name] = source

    def last(self, name: str) -> VariableSource | None:
        """Return the last source that can define the variable."""
        found = self._by_name.get(name)
        for prefix in self._prefixes.of(name):
            source = self._by_prefix[prefix]
            if (found is None or source.position > found.position) and names.is_field(name.removeprefix(prefix)):
                found = source
        return found

    def may_be_secret(self, name: str) -> bool:
        """Return whether a secret may define the variable after these sources."""
        source = self.last(name)
        return source is not None and bool(source.secret)

    def overlaps(self, prefix: str) -> bool:
        """Return whether a whole Secret among the sources may define a variable with this prefix."""
        return bool(self._prefixes.of(prefix)) or self._prefixes.any_starts_with(prefix)
