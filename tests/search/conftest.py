from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import pytest


@pytest.fixture(scope="module")
def player():
    """A process that can fork safely. Those of pytest have threads."""
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        yield pool
