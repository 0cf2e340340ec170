import pytest

from tests.restricted.site import open_site


@pytest.fixture
def site():
    with open_site() as opened:
        yield opened
