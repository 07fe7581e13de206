"""Prompts for a value without showing it, and reads all of it, however long it is.

In canonical mode a terminal keeps 4095 bytes of a line on Linux and 1023 on macOS, and silently drops the rest. The
prompt therefore turns that mode off, and handles the keys for erasing and for end of input itself.
"""

import contextlib
import os
import select
import sys
import termios
from collections.abc import Callable, Iterator
from typing import Any, Final

import click

from raftsafe.client.errors import usage
from raftsafe.terminal import output, signals

MAX_INPUT_BYTES: Final = 1 << 20
"""The limit for pasted input, which is more than a secret holds."""
PASTE_GAP_SECONDS: Final = 0.05
"""Input that follows Enter within this time is the rest of a paste, because nobody types that fast."""
SIGNAL_POLL_SECONDS: Final = 0.5
"""How often pending signals are handled while nobody types."""
_OTHER_SOURCES_HINT: Final = "nothing was sent; give the value with --file PATH, or on standard input"
# The indexes of the local flags and the control characters in the result of termios.tcgetattr.
_LFLAG = 3
_CC = 6


class LineEditor:
    """Collects typed bytes until Enter, and applies the terminal's editing keys.

    `keys` maps termios indexes such as VERASE to their byte, or to b"" if the key is disabled.
    """

    def __init__(self, keys: dict[int, bytes]) -> None:
        self._erase = {keys[termios.VERASE], b"\x7f", b"\b"}
        self._erase_word = keys[termios.VWERASE]
        self._erase_line = keys[termios.VKILL]
        self._end_of_input = keys[termios.VEOF]
        self._literal_next = keys[termios.VLNEXT]
        self._is_next_literal = False
        """Whether the last key was VLNEXT (Ctrl-V), after which an editing key is taken as text."""
        self.text = bytearray()
        """The line so far."""

    def feed(self, key: bytes) -> bool:
        """Process one byte, and return whether the line is complete. Raises EOFError for end of input on an empty
        line.
        """
        if self._is_next_literal:
            self._is_next_literal = False
            self.text += key
        elif key == b"\n" or (key == self._end_of_input and self.text):
            return True
        elif key == self._end_of_input:
            raise EOFError
        elif key == self._literal_next:
            self._is_next_literal = True
        elif key == self._erase_line:
            self.text.clear()
        elif key == self._erase_word:
            head = bytes(self.text).rstrip(b" \t")
            del self.text[max(head.rfind(b" "), head.rfind(b"\t")) + 1 :]
        elif key in self._erase:
            self._drop_character()
        else:
            self.text += key
        return False

    def _drop_character(self) -> None:
        """Remove the last character, which may have several bytes."""
        while self.text and self.text.pop() & 0xC0 == 0x80:  # UTF-8 continuation bytes
            pass


@contextlib.contextmanager
def _without_echo(terminal: int) -> Iterator[dict[int, bytes]]:
    """Turn off echo and canonical mode for the block, and yield the editing keys. Ctrl-C and Ctrl-Z still work."""
    original = termios.tcgetattr(terminal)
    changed: list[Any] = [*original[:_CC], list(original[_CC])]
    changed[_LFLAG] &= ~(termios.ECHO | termios.ICANON)
    # A read returns as soon as one byte has arrived, and has no timeout.
    changed[_CC][termios.VMIN] = 1
    changed[_CC][termios.VTIME] = 0
    names = (termios.VERASE, termios.VWERASE, termios.VKILL, termios.VEOF, termios.VLNEXT)
    termios.tcsetattr(terminal, termios.TCSAFLUSH, changed)
    try:
        yield {name: original[_CC][name].replace(b"\0", b"") for name in names}  # NUL means that the key is disabled
    finally:
        termios.tcsetattr(terminal, termios.TCSAFLUSH, original)


def read_hidden(terminal: int, prompt: str) -> bytes:
    """Read one line without showing it. Raises ClientError (usage) if several lines are pasted, and EOFError."""
    with _without_echo(terminal) as keys:
        click.echo(prompt, err=True, nl=False)  # only now: earlier input is discarded
        line = LineEditor(keys)
        while len(line.text) <= MAX_INPUT_BYTES:
            # Poll, so that a Ctrl-C just before this call is noticed without waiting for the next key.
            while not select.select([terminal], [], [], SIGNAL_POLL_SECONDS)[0]:
                pass
            data = os.read(terminal, 4096)
            if not data:
                raise EOFError
            for index in range(len(data)):
                if line.feed(data[index : index + 1]):
                    # Any input after Enter, in this read or directly after it, is a further line of a paste.
                    if index + 1 < len(data) or _discard_pasted_input(terminal):
                        _discard_pasted_input(terminal)
                        raise usage("several lines were pasted, and the prompt takes one", _OTHER_SOURCES_HINT)
                    return bytes(line.text)
        _discard_pasted_input(terminal)
        raise usage(f"more than {MAX_INPUT_BYTES} bytes were pasted", _OTHER_SOURCES_HINT)


def _discard_pasted_input(terminal: int) -> bool:
    """Discard the rest of a paste, which the shell would otherwise show and run. Return whether there was any."""
    more = False
    while select.select([terminal], [], [], PASTE_GAP_SECONDS)[0] and os.read(terminal, 4096):
        more = True
    return more


def ask(label: str, check: Callable[[str], None]) -> str:
    """Prompt for a value twice, until both entries match. `check` raises ClientError for an invalid value.

    The prompt goes to standard error, so that standard output has only the result. Raises click.Abort on Ctrl-C or end
    of input.
    """
    try:
        while True:
            value = _prompt_once(f"{label}: ")
            check(value)
            if _prompt_once("Once more: ") == value:
                return value
            output.note("the values do not match; try again")
    except KeyboardInterrupt, EOFError:
        raise click.Abort from None


def _prompt_once(prompt: str) -> str:
    """Read one hidden line, and then end the prompt's line, because Enter was not echoed."""
    try:
        with signals.as_interrupt():  # otherwise a signal would leave echo turned off
            return read_hidden(sys.stdin.fileno(), prompt).decode(sys.stdin.encoding, "surrogateescape")
    finally:
        click.echo("", err=True)
