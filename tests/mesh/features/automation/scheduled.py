"""A daily schedule, and a clock that also dates the writes."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from mesh.features.automation.runner import Runner
from mesh.triggers import triggers
from tests.mesh.features.automation.running import run_until_idle


@pytest.fixture
def clock(monkeypatch):
    """A wall clock that runs `ahead_s` seconds ahead, also for the timestamps of writes."""
    clock = SimpleNamespace(ahead_s=0, time_ns=lambda: time.time_ns() + 10**9 * clock.ahead_s)
    monkeypatch.setattr("mesh.node.clock.time", clock)
    monkeypatch.setattr(triggers, "SETTLE_MS", 0)
    return clock


def digest(**more):
    """Return the arguments of a daily schedule whose first time is in three hours."""
    at = datetime.now(UTC) + timedelta(hours=3)
    cron = f"{at.minute} {at.hour} * * *"
    return {"cron": cron, "title": "Digest", "key": "digest", "timezone": "UTC", **more}


async def inputs(member):
    await run_until_idle(Runner(member.node))
    tasks = await member.do("list", kind="task")
    return [await member.do("values_input", node=task["id"]) for task in tasks]


async def state(member, operation, stated=None, *, overlap=True, **more):
    """State a daily schedule, by default a new `digest`, with either operation."""
    stated = stated or digest()
    if operation == "trigger_add":
        stated = {"type": "cron", "when": stated["cron"], "zone": "UTC", "create": "Digest"}
        more["no_overlap"] = not overlap
    else:
        more["overlap"] = overlap
    return await member.do(operation, **stated, **more)
