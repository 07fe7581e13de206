"""What Link adds to h11: reuse, uploads, and errors that quote nothing."""

import pytest

from raftsafe.kube.transport.http import MAX_HEAD_BYTES, ClosedError, Link, ProtocolError, Upload

HOST = {"Host": "h"}


class Wire:
    """Returns one of `pieces` for each read, then the end. Takes `room` writes. `sent`: what was written."""

    def __init__(self, *pieces, room=1000):
        self.pieces, self.room, self.sent = list(pieces), room, b""

    def recv(self, size):
        return self.pieces.pop(0) if self.pieces else b""

    def sendall(self, data):
        if not self.room:
            raise BrokenPipeError
        self.sent, self.room = self.sent + data, self.room - 1


def test_a_connection_is_reused_only_after_a_whole_response():
    one = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-One: a\r\nx-one: b\r\n\r\n"
    link = Link(Wire(one, b"ok", one, b"ok", one, b"ok and more"))
    for fresh in (True, True, False):
        response = link.request("GET", "/", HOST)
        assert not link.fresh()
        assert (response.status, response.headers["x-one"], response.read()) == (200, "a, b", b"ok")
        assert link.fresh() == fresh


@pytest.mark.parametrize("head", [b"", b"Connection: close\r\nContent-Length: 2\r\n"])
def test_a_connection_that_the_server_ends_is_not_reused(head):
    link = Link(Wire(b"HTTP/1.1 200 OK\r\n" + head + b"\r\nok"))
    assert link.request("GET", "/", HOST).read() == b"ok" and not link.idle


def test_an_upload_that_is_refused_early_gets_its_response():
    wire = Wire(b"HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno", room=2)
    link = Link(wire)
    response = link.request("POST", "/", HOST, Upload(3, lambda: iter([b"a", b"b", b"c"])))
    assert (response.status, response.read(), link.idle) == (413, b"no", False)
    assert wire.sent.endswith(b"Content-Length: 3\r\n\r\na")


@pytest.mark.parametrize("size", [1, 3])
def test_an_upload_of_another_size_fails(size):
    with pytest.raises(OSError, match="changed its size"):
        Link(Wire()).request("POST", "/", HOST, Upload(size, lambda: iter([b"ab"])))


@pytest.mark.parametrize(("target", "value"), [("/a b", ""), ("/ä", ""), ("/", "hunter2\r\nX: y"), ("/", "hunter2€")])
def test_an_invalid_request_is_neither_sent_nor_quoted(target, value):
    wire = Wire()
    with pytest.raises(ValueError) as caught:
        Link(wire).request("GET", target, {**HOST, "X": value})
    assert wire.sent == b"" and "hunter2" not in repr(caught.value)


@pytest.mark.parametrize(
    ("data", "closed"),
    [
        (b"", True),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhunter2", True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n7\r\nhunter2\r\n", True),
        (b"SSH-2.0-hunter2\r\n\r\n", False),
        (b"HTTP/1.1 200 OK\r\nX: " + b"x" * MAX_HEAD_BYTES, False),
    ],
    ids=range(5),
)
def test_a_broken_response_is_an_error_that_quotes_nothing(data, closed):
    link = Link(Wire(data))
    with pytest.raises(ProtocolError) as caught:
        link.request("GET", "/", HOST).read()
    assert isinstance(caught.value, ClosedError) == closed and not link.idle and "hunter2" not in str(caught.value)
