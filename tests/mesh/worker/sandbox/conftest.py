"""Every test that confines a command has a network namespace and a user's home of its own."""

from __future__ import annotations

import pytest

from tests.mesh.worker.sandbox.site import opened_site


@pytest.fixture
def site(tmp_path):
    with opened_site(tmp_path) as opened:
        yield opened
