import pytest

from .servers import Servers


@pytest.fixture(scope="session")
def servers():
    running = Servers()
    yield running
    running.close()
