"""Hypothesis strategies for what the API server accepts, by the rules in apimachinery's pkg/util/validation."""

import string

from hypothesis import strategies as st

_EDGE = string.ascii_lowercase + string.digits


@st.composite
def _text(draw: st.DrawFn, alphabet: str, longest: int) -> str:
    """Return a text that is often of the greatest length."""
    length = draw(st.sampled_from([1, 2, longest]) | st.integers(1, longest))
    return (draw(st.text(alphabet, min_size=1, max_size=12)) * longest)[:length]


@st.composite
def _label(draw: st.DrawFn, longest: int) -> str:
    characters = list(draw(_text(_EDGE + "-", longest)))
    characters[0], characters[-1] = draw(st.sampled_from(_EDGE)), draw(st.sampled_from(_EDGE))
    return "".join(characters)


labels = _label(63)
"""Namespaces, containers and volumes."""
subdomains = st.lists(_label(253), min_size=1, max_size=4).map(lambda parts: ".".join(parts)[:253].rstrip(".-"))
"""Pods, service accounts, nodes, workloads and Secrets. Unlike in DNS, a part may have more than 63 characters."""
keys = _text(string.ascii_letters + string.digits + "-._", 253).filter(lambda key: key != "." and key[:2] != "..")
"""The keys of a Secret."""
variables = _text("".join(map(chr, range(32, 127))).replace("=", ""), 300) | _text("$(a) :1", 6)
"""Variable names and prefixes, with the relaxed validation."""
quantities = st.from_regex(
    r"\+?([0-9]{1,30}(\.[0-9]{0,30})?|\.[0-9]{1,30})([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,3})?", fullmatch=True
)
