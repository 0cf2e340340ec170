"""A framework's time comes back in its zone, or a later run would pass a step other arguments."""

from datetime import UTC, datetime, time

import pytest

from mesh.integrations.objects import restored, stored
from tests.mesh.api.sdk.typed.drawn import BERLIN, portrait


@pytest.mark.parametrize(
    "value",
    [
        datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN, fold=1),
        datetime(2027, 1, 4, 9, tzinfo=BERLIN),
        datetime(2027, 1, 4, 9, tzinfo=UTC),
        time(9, tzinfo=BERLIN),
    ],
    ids=str,
)
def test_a_time_keeps_its_zone(value):
    assert portrait(restored(stored(value))) == portrait(value)
