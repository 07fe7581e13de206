"""The example that reads its signing keys from variables at startup."""

import json
import time
from collections import deque
from typing import Final

from ...lab.host import LabError
from ..healing.store import Store
from .example import REQUEST_ERRORS, GeneratedExample
from .load import StatusError, get

PORT: Final = 8080
BAD_SIGNATURE: Final = 403
TOKEN_LIFETIME_SECONDS: Final = 2
"""How long a token is presented again. It is shorter than the overlap."""


class Django(GeneratedExample):
    name = "django"
    secret_name = "signing"
    field = "key"
    overlap = "5s"
    max_restarts_per_rotation = 3
    """To accept the new key, to sign with it, and to drop the old one."""

    def __init__(self, store: Store, patience_seconds: float) -> None:
        super().__init__(store, patience_seconds)
        self._recent: deque[tuple[float, str]] = deque()
        """Tokens with the monotonic time of their request, oldest first."""
        self._checks_across_pods = 0
        self._retired: list[str] = []
        """For each rotation, a token that was signed before it."""

    def _sign(self) -> str:
        return json.loads(get(self.address, PORT, "/sign"))["token"]

    def request(self) -> None:
        """Get a token, and have any pod check both it and an older one."""
        now = time.monotonic()
        self._recent.append((now, self._sign()))
        while self._recent[0][0] < now - TOKEN_LIFETIME_SECONDS:
            self._recent.popleft()
        for _, token in (self._recent[-1], self._recent[0]):
            answer = json.loads(get(self.address, PORT, f"/check/{token}"))
            self._checks_across_pods += answer["signed_by"] != answer["checked_by"]

    def wrong_value(self) -> tuple[str, bytes]:
        """The output of a command that failed. Django refuses to sign with an empty key."""
        return "key", b""

    def put_canary(self, field: str, value: bytes) -> None:
        fields = {field: value.decode()}
        waivers = "--allow-empty", "--allow-suspicious"
        self.safe("put", self.secret, "--from-json", "-", *waivers, "--canary", stdin=json.dumps(fields))

    def rotate(self) -> None:
        old, checks = self.pods.common(self.field), self._checks_across_pods
        try:
            self._retired.append(self._sign())
        except REQUEST_ERRORS as error:
            raise LabError(f"no token was signed: {error}") from None
        self.safe("rotate", self.secret)
        self.wait_until_rotated(old)
        self.require(self._checks_across_pods > checks, "no pod checked another pod's signature during a rotation")

    def finish(self) -> None:
        self.wait("every pod rejects the old keys", self._are_old_keys_rejected, pause=1)
        self.say(f"{self._checks_across_pods} signatures were checked by another pod")

    def _are_old_keys_rejected(self) -> bool:
        def rejects(address: str, token: str) -> bool:
            try:
                get(address, PORT, f"/check/{token}")
            except REQUEST_ERRORS as error:
                return isinstance(error, StatusError) and error.status == BAD_SIGNATURE
            return False

        pods = self.pods.existing
        return self.is_steady() and all(rejects(pod["status"]["podIP"], each) for pod in pods for each in self._retired)
