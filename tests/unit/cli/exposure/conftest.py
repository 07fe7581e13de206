"""Runs `safe audit exposure` on audit logs, without a store."""

import json

import pytest

from raftsafe.cli.run import run


@pytest.fixture
def ask(tmp_path, capsys):
    def asked(logs, *options, text=False):
        path = tmp_path / "audit.log"
        path.write_bytes(logs if isinstance(logs, bytes) else "".join(f"{line}\n" for line in logs).encode())
        code = run(["audit", "exposure", str(path), "--offline", *options, *["--json"] * (not text)])
        out, err = capsys.readouterr()
        assert code == 0, err
        return out if text else json.loads(out)

    return asked
