"""The writer process against a real admin API: its output, and a clean exit on SIGTERM."""

import json
import os
import signal
import sys
from pathlib import Path
from typing import Any

from raftsafe.dev.chaos import history
from raftsafe.dev.chaos.logs import WriterLog, has_gap, json_lines, writer_log

from ....fakes.kubelet import process
from ....waiting import until


def test_writer_writes_until_sigterm_and_prints_a_final_line(tmp_path: Path, server: Any, tls: Any) -> None:
    tls.ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    (tmp_path / "token").write_text("good-token")
    secrets = [{"name": f"demo/{name}", "fields": ["value"], "grants": ["demo/*"]} for name in ("a", "b")]
    asked = {
        "servers": ["https://127.0.0.1:1", server.url], "ca": str(tmp_path / "ca.pem"), "token": str(tmp_path / "token"),
        "seed": 1, "shares": [{"period": 0.1, "secrets": secrets}], "tell": 0.1,
    }  # fmt: skip
    log = tmp_path / "log"
    command = [sys.executable, "-m", "raftsafe.dev.chaos.writer", json.dumps(asked)]
    running = process(command, log, {"PATH": os.environ["PATH"]})
    try:

        def wait_for_log(condition: Any) -> WriterLog:
            def matching() -> WriterLog | None:
                if condition(found := writer_log(json_lines(log.read_text()))):
                    return found
                assert running.poll() is None, log.read_text()
                return None

            return until(matching, log.read_text)

        assert {ack.secret for ack in wait_for_log(lambda found: found.ready).acks} == {"demo/a", "demo/b"}
        wait_for_log(lambda found: len(found.acks) > 6)
        running.send_signal(signal.SIGTERM)
        found = wait_for_log(lambda found: found.ended)
        assert running.poll() is None, "it stays, for its log to be read"
    finally:
        running.kill()
        running.wait(30)
    assert not has_gap(json_lines(log.read_text())) and not found.failed and not found.problem
    assert history.version_errors(sorted(found.acks, key=lambda ack: ack.at)) == []
    final = {name: server.node.store.get(name).version for name in found.tried}
    assert history.final_version_errors(found.acks, found.tried, final) == []
