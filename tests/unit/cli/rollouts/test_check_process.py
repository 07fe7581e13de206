"""A check's process does not outlive `safe`."""

import signal
import subprocess

import pytest

from raftsafe.cli.rollouts import check_process
from raftsafe.terminal import signals


def test_a_signal_that_arrives_while_the_check_starts_ends_it(monkeypatch):
    started = []

    class Interrupted(subprocess.Popen):
        def __init__(self, *arguments, **options):
            super().__init__(*arguments, **options)
            started.append(self)
            signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr(signals._State, "interrupted_by", 0)  # so that later tests do not end with this signal
    monkeypatch.setattr(subprocess, "Popen", Interrupted)
    with pytest.raises(KeyboardInterrupt), signals.as_interrupt():
        check_process.call(["/bin/sleep", "20"], {}, None)
    assert started[0].poll() == -signal.SIGTERM
