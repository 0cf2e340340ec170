"""A schedule outlasts the member that first stated it, and the deployments that change it."""

from __future__ import annotations

import pytest

from mesh.core.errors import UsageError
from mesh.features.automation import schedules, triggers
from mesh.triggers import control
from mesh.triggers.cron import check_steps
from tests.mesh.features.automation.running import DAY_S, HOUR_S
from tests.mesh.features.automation.scheduled import clock, digest, inputs
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_member_that_states_it_again_takes_it_over(tmp_path, clock, is_paused):
    async with mesh_of(tmp_path) as mesh:
        anna, ben, stated = mesh.anna, await mesh.join("ben"), digest()
        trigger = await ben.do("schedule", **stated)
        if is_paused:
            await ben.do("trigger_pause", node=trigger["id"])
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        await anna.do("revoke", who="ben", yes=True)
        clock.ahead_s = 4 * HOUR_S
        assert await inputs(anna) == []
        anna.context.warnings.clear()
        await anna.do("health")
        named = [text for text in anna.context.warnings if trigger["short"] in text]
        assert len(named) == (0 if is_paused else 1)
        again = await anna.do("schedule", **stated)
        assert again["problem"] is None
        assert again["status"] == ("disabled" if is_paused else "enabled")
        assert await inputs(anna) == []
        clock.ahead_s += DAY_S
        assert len(await inputs(anna)) == (0 if is_paused else 1)


@pytest.mark.parametrize(
    ("before", "fired"), [(None, ["1"]), ("fired", ["1"]), ("trigger_pause", []), ("archive", [])]
)
async def test_a_replaced_schedule_first_fires_what_it_has_missed(tmp_path, clock, before, fired):
    async with mesh_of(tmp_path) as mesh:
        anna, stated = mesh.anna, digest(input="1")
        trigger = await anna.do("schedule", **stated)
        clock.ahead_s = 4 * HOUR_S
        if before == "fired":
            await inputs(anna)
        elif before:
            await anna.do(before, node=trigger["id"])
        for _ in range(2):
            await anna.do("schedule", **{**stated, "input": "2"})
        assert await inputs(anna) == fired


@pytest.mark.parametrize(
    "cron", ["*/90 * * * *", "0 */36 * * *", "0 0 1,*/45 * *", "5 */61 * * * *", "0 0 * * */14"]
)
async def test_a_step_that_exceeds_its_field_is_refused(tmp_path, cron):
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(UsageError, match="matches once"):
            await mesh.anna.do("schedule", **digest(cron=cron))
        with pytest.raises(UsageError, match="matches once"):
            await mesh.anna.do("trigger_add", type="cron", when=cron, create="Poll")


async def test_a_stored_schedule_with_such_mistakes_still_fires(tmp_path, clock, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(triggers, "check_steps", lambda _: None)
            earlier_release.setattr(schedules, "check_task_fields", lambda *_: None)
            await mesh.anna.do("schedule", **digest(cron="0 */36 * * *", set={"max_retires": 0}))
        clock.ahead_s = DAY_S
        assert len(await inputs(mesh.anna)) == 1


@pytest.mark.parametrize("cron", ["*/60 */24 * */12 *", "*/15 9-17/2 * * 1-5", "@daily"])
def test_a_step_within_its_field_is_accepted(cron):
    assert check_steps(cron) is None


async def test_a_schedule_that_matches_no_date_is_refused(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        # The first of February is never its fifth Monday.
        with pytest.raises(UsageError, match="matches no date"):
            await mesh.anna.do("schedule", **digest(cron="0 0 */31 2 1#5"))


async def test_only_a_handlers_schedule_outlasts_an_expired_grant(tmp_path, clock, monkeypatch):
    # Only the wall clock jumps, so the other member still counts as live, and may have the turn.
    monkeypatch.setattr(control, "STAGGER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben", role="observer")
        await anna.do("grant", who="ben", role="coordinator", ttl="1h")
        await mesh.agree(anna, ben)
        await ben.do("schedule", **digest(input="1", handler="digest"))
        await ben.do("schedule", **digest(input="2", key="plain"))
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        clock.ahead_s = 4 * HOUR_S
        assert await inputs(anna) == ["1"]
