import pytest

from tests.deployments.desk import open_desk


@pytest.fixture
def desk():
    with open_desk() as opened:
        yield opened
