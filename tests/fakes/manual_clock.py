"""The clock for tests that control time."""


class ManualClock:
    """Stands still until a test changes `seconds` (monotonic) or `wall` (milliseconds since the epoch).

    It is a raftsafe.node.base.clock.Clock, a function that returns the monotonic time, and a stand-in for the module `time`.
    """

    def __init__(self, seconds: float = 1000.0, wall: int = 1_800_000_000_000, *, longest_jitter: bool = False) -> None:
        self.seconds = seconds
        self.wall = wall
        self._longest_jitter = longest_jitter

    def now(self) -> float:
        return self.seconds

    def wall_ms(self) -> int:
        return self.wall

    def uniform(self, low: float, high: float) -> float:
        return high if self._longest_jitter else (low + high) / 2

    def token(self, size: int) -> bytes:
        return bytes(size)

    def __call__(self) -> float:
        return self.now()

    def monotonic(self) -> float:
        return self.now()

    def sleep(self, seconds: float) -> None:
        assert seconds >= 0
        self.seconds += seconds
