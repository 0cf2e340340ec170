"""The journeys here start from `mesh setup`, and pass no option that it could have set."""

from __future__ import annotations

import pytest

from tests.mesh.worker.defaults.shop import WAIT_S_MAX, Shop
from tests.mesh.worker.sandbox.site import opened_site


@pytest.fixture
def shop(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", WAIT_S_MAX)
    (tmp_path / "site").mkdir()
    with opened_site(tmp_path / "site") as site:
        yield Shop.at(site)
