from pathlib import Path

import pytest

from raftsafe.node.crypto.identity import create_identity
from raftsafe.node.crypto.rootkey import RootKey


@pytest.fixture
def identity(tmp_path: Path) -> Path:
    assert create_identity(tmp_path / "identity", "c1")
    return tmp_path / "identity"


@pytest.fixture
def root(identity: Path) -> RootKey:
    return RootKey.load(identity)
