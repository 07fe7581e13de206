"""A fake API server that reviews tokens, and the steps that drive the reviews."""

import asyncio

from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.kube.reviews import TokenReview, Undecided, User
from raftsafe.node.tokens.verify import Workload

NAME = "system:serviceaccount:shop:web"
WEB = Workload("shop", "web", "web-0", 4e9, NAME)
GRACE = 3600.0


class Server:
    """`dead`: tokens it does not accept."""

    def __init__(self) -> None:
        self.dead: set[str] = set()
        self.away = False
        self.undecided = False
        self.hold: asyncio.Event | None = None
        self.asked: list[str] = []
        self.name = NAME
        self.audiences = ("raftsafe",)

    async def __call__(self, token: str, audience: str | None) -> TokenReview | None:
        assert audience == "raftsafe"
        self.asked.append(token)
        if self.hold is not None:
            await self.hold.wait()
        if self.away:
            raise ApiUnavailable("gone")
        if self.undecided:
            raise Undecided
        return None if token in self.dead else TokenReview(User(self.name), self.audiences)


async def turn():
    for _ in range(20):
        await asyncio.sleep(0)
