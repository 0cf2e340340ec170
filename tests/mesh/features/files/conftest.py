"""Shorter waits for the file tests. None of the tests depends on how long a step takes."""

import pytest

from mesh.features.files import log_publisher, replication
from mesh.transfer import client, placement


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replication, "POLL_S", 0.05)
    monkeypatch.setattr(replication, "GATHER_S", 0)
    monkeypatch.setattr(log_publisher, "PACK_S", 0)
    monkeypatch.setattr(placement, "STEP_S", 1.0)
    monkeypatch.setattr(client, "SEARCH_ROUNDS", ((1, 200), (8, 800)))
