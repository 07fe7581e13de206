"""The lab's addresses, for each IP family."""

import dataclasses
import ipaddress
from typing import Final


@dataclasses.dataclass(frozen=True)
class Family:
    """`segment`: what the hub's and the machines' addresses begin with. `pods_of`: a machine's part of `pods`.
    `links`: the range for links between the host and its labs."""

    version: int
    segment: str
    length: int
    pods: str
    pods_of: str
    services: str
    links: str
    forwarding: str

    @property
    def hub(self) -> str:
        return f"{self.segment}1"

    @property
    def api_service(self) -> str:
        return str(ipaddress.ip_network(self.services)[1])

    def machine(self, number: int) -> str:
        return f"{self.segment}1{number}"

    def link(self, number: int) -> tuple[str, str, str]:
        """A subnet of four addresses, the hub's address in it, and the host's."""
        first = ipaddress.ip_network(self.links)[4 * number]
        return f"{first}/{first.max_prefixlen - 2}", str(first + 1), str(first + 2)

    def assign(self, address: str, device: str, length: int | str = "") -> str:
        """A line for `ip -batch`. Duplicate address detection would keep an IPv6 address unusable for a while."""
        return f"addr add {address}/{length or self.length} dev {device}{' nodad' if self.version == 6 else ''}\n"


V4: Final = Family(
    4, "10.77.0.", 24, "10.88.0.0/16", "10.88.{}.0/24", "10.96.0.0/16", "10.76.0.0/24", "net/ipv4/ip_forward"
)
V6: Final = Family(
    6, "fd77::", 64, "fd88::/56", "fd88:0:0:{}::/64", "fd96::/112", "fd76::/120", "net/ipv6/conf/all/forwarding"
)
Families = tuple[Family, ...]
FAMILIES: Final[dict[str, Families]] = {"ipv4": (V4,), "ipv6": (V6,), "dual": (V4, V6), "dual-ipv6": (V6, V4)}
"""The primary family is first."""
