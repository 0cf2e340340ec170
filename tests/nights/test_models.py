"""The nights notice a worker that mishandles models or sessions."""

from __future__ import annotations

import math

import pytest
from attrs import evolve

from mesh.worker.agents.run import PROBE
from tests.nights.night import Night
from tests.nights.world import Violation

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def night_with(folder, *, agent="codex", fallback=None, quota_s=0.0, loss_rate=0.0):
    """A night without faults, in which each of two tasks fails once, on one machine."""
    plain = {"route": "push", "merge": False, "has_gate": False, "has_lander": False, "jobs": 1}
    night = Night(0, folder, [], agent=agent, until_empty=False, **plain)
    night.planned[:] = [evolve(task, after=(), flaws=("fails",)) for task in night.planned[:2]]
    night.goal.is_drawn = night.reviews.is_drawn = False
    night.reverts.is_drawn = night.reverts.is_open = False
    # Only a run on the same machine can resume a session.
    night.machines[1].ills["down"] += 1
    models = night.models
    models.ladder, models.fallback, models.named = ["m0", "m1", "m2"], fallback, {}
    models.quota, models.loss_rate = (0, quota_s), loss_rate
    return night


@pytest.mark.parametrize(("agent", "fallback"), [("codex", "claude"), ("custom", "custom:spare")])
def test_all_work_lands_during_a_quota_that_never_ends(tmp_path, agent, fallback):
    night = night_with(tmp_path, agent=agent, fallback=fallback, quota_s=math.inf).run()
    assert night.models.counts["fallen back"] >= 4


@pytest.mark.slow
def test_a_quota_in_unknown_words_uses_no_attempt(tmp_path):
    night = night_with(tmp_path)
    night.models.is_reworded, ills, refuse = True, night.machines[0].ills, night.models.refuse
    ills["quota"] = 1

    def refuse_until_a_probe(program):
        refuse(program)
        ills["quota"] = int(program.stdin != PROBE.encode())

    night.models.refuse = refuse_until_a_probe
    assert night.run().models.counts["climbed"] and not ills["quota"]


def test_tasks_climb_and_land_although_every_session_is_lost(tmp_path):
    counts = night_with(tmp_path, loss_rate=1).run().models.counts
    assert counts["lost"] and counts["climbed"]


@pytest.mark.parametrize(
    ("target", "wrong", "invariant"),
    [
        ("rungs.own_failures", lambda _: 0, "moves a task up one rung"),
        ("sessions._continues", lambda *_, **__: False, "resumes its session"),
        ("metering.Counts.less", lambda totals, _: totals, "usage is counted once"),
    ],
)
def test_a_seeded_bug_is_noticed(tmp_path, monkeypatch, target, wrong, invariant):
    monkeypatch.setattr(f"mesh.worker.agents.{target}", wrong)
    with pytest.raises(Violation, match=invariant):
        night_with(tmp_path).run()
