"""A transport whose buffer fills up."""

import asyncio

from raftsafe.node.delivery.connection import HIGH_WATER_BYTES, Connection


class Transport(asyncio.Transport):
    """Takes `room` bytes, then says stop, as a transport does: from inside the write."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self.connection = connection
        self.room = 10**9
        self.written = b""
        self.writes: list[int] = []
        self.ended = ""

    def set_write_buffer_limits(self, high=None, low=None):
        assert high == HIGH_WATER_BYTES

    def write(self, data):
        self.written += data
        self.writes.append(len(data))
        self.room -= len(data)
        if self.room <= 0:
            self.connection.pause_writing()

    def resume(self, room: int) -> None:
        self.room = room
        self.connection.resume_writing()

    def is_closing(self):
        return bool(self.ended)

    def close(self):
        self.ended = self.ended or "closed"

    def abort(self):
        self.ended = "aborted"

    def get_extra_info(self, name, default=None):
        return ("10.0.0.7", 4711) if name == "peername" else default
