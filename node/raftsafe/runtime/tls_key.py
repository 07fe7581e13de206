"""Loads a private key into a TLS context without writing it to a file.

`ssl` reads keys only from paths, so it gets the paths of pipes. Unlike memfd_create(2), pipes exist on macOS and in
every build of Python. They need no writable file system, and work in a process that is not dumpable.
"""

import contextlib
import os
import ssl
import sys
import threading
from collections.abc import Iterator


def load(context: ssl.SSLContext, pem: bytes) -> None:
    """Load the certificate chain and the key in `pem`. Raises OSError if they are invalid or do not match."""
    with _pipe_with(pem) as chain_path, _pipe_with(pem) as key_path:
        context.load_cert_chain(chain_path, key_path)


@contextlib.contextmanager
def _pipe_with(data: bytes) -> Iterator[str]:
    """Yield a path from which `data` can be read once."""
    read_end, write_end = os.pipe()
    with open(read_end, "rb") as pipe:
        # A long chain does not fit in the pipe's buffer, so it is written while it is read.
        writer = threading.Thread(target=_write_and_close, args=(write_end, data), daemon=True)
        writer.start()
        yield f"{'/proc/self/fd' if sys.platform == 'linux' else '/dev/fd'}/{pipe.fileno()}"
    writer.join()


def _write_and_close(descriptor: int, data: bytes) -> None:
    # OpenSSL stops reading at the key, or at an error.
    with contextlib.suppress(BrokenPipeError), open(descriptor, "wb") as pipe:
        pipe.write(data)
