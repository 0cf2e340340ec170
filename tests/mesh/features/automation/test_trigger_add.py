"""Adding a trigger: repeated calls, schedules with seconds and the caller's time zone."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.client.invoke import arguments_of
from mesh.core.errors import UsageError
from mesh.operations.specs import OPERATIONS
from tests.mesh.features.members import mesh_of

NIGHTLY = {"type": "cron", "when": "0 2 * * *", "create": "Review", "set": [["priority", "1"]]}


async def test_an_identical_trigger_is_added_once(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        for arguments in (NIGHTLY, {"type": "idle", "when": "4h", "notify": ["all"]}):
            first, second = [await anna.do("trigger_add", **arguments) for _ in range(2)]
            assert (first["existed"], second["existed"], second["id"]) == (False, True, first["id"])
        elsewhere = await anna.new("elsewhere", kind="project")
        for change in ({"when": "0 3 * * *"}, {"create": "Audit"}, {"under": elsewhere}):
            assert not (await anna.do("trigger_add", **NIGHTLY | change))["existed"]
        assert len(await anna.do("trigger_list")) == 5


async def test_a_schedule_faster_than_once_a_minute_is_refused(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(UsageError, match="once a minute"):
            await mesh.anna.do("trigger_add", **NIGHTLY | {"when": "*/5 * * * * *"})
        added = await mesh.anna.do("trigger_add", **NIGHTLY | {"when": "30 0 9 * * *"})
        assert added["next"].endswith(":30.000Z")


def test_the_command_sends_the_callers_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    assert arguments_of(OPERATIONS["trigger_add"], {})["zone"] == "Asia/Tokyo"
    assert arguments_of(OPERATIONS["trigger_add"], {"zone": "UTC"})["zone"] == "UTC"
