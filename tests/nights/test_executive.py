"""A night in which a goal rests, then drifts, and is paused by its executive."""

from __future__ import annotations

import re

import pytest
import trio

from tests.nights.draw import Task
from tests.nights.goals import Goal
from tests.nights.night import Night
from tests.nights.world import Violation

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1_800)]


class DriftingGoal(Goal):
    """
    Each of its agents adds a task that nobody has asked for, until a person steps in.

    Attributes:
        bill: The time and the task's title of each call of the model, apart from reviews.
    """

    def __init__(self, night, hour_s):
        super().__init__(night)
        self.is_drawn, self.flaws, self.hour_s = True, set(), hour_s
        self.bill, self.is_drifting = [], True

    async def answer(self, program):
        night, title = self.night, program.environment["MESH_TASK_TITLE"]
        self.bill.append((night.clock.now(), title))
        if title.startswith("Oversee: "):
            await night.pause(1, 10)
            if any(program.folder.iterdir()):
                night.violate("the executive gets no checkout", title)
            percent = int(re.search(rb"(\d+) % in subtasks", program.stdin)[1])
            # As its prompt asks, it does not repeat a pause that a person has lifted.
            is_new = percent > 50 and b"PAUSE: nobody" not in program.stdin
            return "PAUSE: nobody has asked for that." if is_new else "CONTINUE: it is fine."
        if title != "goal" and self.is_drifting:
            title = f"gap{100 + len(self.bill)}"
            fields = [["not_before", f"{self.hour_s // 3}s"]]
            made = await program.machine.host.do("create", title=title, under=self.id, set=fields)
            night.tasks[made["id"]] = Task(title, (), False, False, ())
        return await super().answer(program)

    def calls(self, since_s):
        return [title for at_s, title in self.bill if at_s >= since_s]

    async def attend(self):
        night, host = self.night, self.night.machines[0].host
        hourly = {} if self.hour_s == 3_600 else {"when": f"*/{self.hour_s // 60} * * * *"}
        while not (proposals := await host.do("review")):  # noqa: ASYNC110
            await trio.sleep(1)
        [part] = proposals[0]["subtasks"]
        await host.do("update", node=part["id"], set=[["not_before", "7d"]])
        await host.do("review", node=self.id, approve=True)
        await host.do("trigger_add", template="executive", **hourly)
        await self._until_checked()

        idle_s = night.clock.now()
        await trio.sleep(1.2 * self.hour_s)
        if self.calls(idle_s):
            night.violate("an idle hour costs nothing", self.calls(idle_s))

        await host.do("update", node=part["id"], set=[["not_before", "1s"]])
        await self._until_checked()
        paused_s = night.clock.now()
        causes = {it["code"] for it in (await host.do("report"))["causes"] if it["is_alert"]}
        await trio.sleep(self.hour_s / 2)
        if causes != {"executive_pause", "plan_deviation"} or self.calls(paused_s):
            night.violate("a goal that drifts is paused", (causes, self.calls(paused_s)))

        self.is_drifting = False
        await host.do("resume", node=self.id)

    async def _until_checked(self):
        since_s = self.night.clock.now()
        while "Oversee: goal" not in self.calls(since_s):
            await trio.sleep(5)
            if self.night.clock.now() > since_s + self.hour_s + 60:
                self.night.violate("a goal that has changed is checked", self.bill)
        await trio.sleep(20)


def night_of(folder, hour_s):
    """Both machines run `mesh setup` and a bare `mesh work`, with a review gate and a judge."""
    plain = {"route": "push", "merge": False, "has_gate": False, "has_lander": False, "jobs": 1}
    night = Night(1, folder, [], agent="codex", until_empty=False, **plain)
    night.planned.clear()
    night.reverts.is_drawn = night.reverts.is_open = False
    night.models.ladder, night.models.fallback, night.models.loss_rate = [], None, 0
    night.limits.limit = night.limits.brake = night.limits.rate = None
    night.goal = goal = DriftingGoal(night, hour_s)
    # Only the scenario decides on the first breakdown.
    review, watch, attended = night.people.review_in_the_mesh, night.judge.watch, trio.Event()

    async def review_later():
        await attended.wait()
        await review()

    async def attend_and_watch():
        await goal.attend()
        attended.set()
        await watch()

    return night, review_later, attend_and_watch


def run(folder, hour_s, monkeypatch):
    night, review, watch = night_of(folder, hour_s)
    monkeypatch.setattr(type(night.people), "review_in_the_mesh", staticmethod(review))
    monkeypatch.setattr(type(night.judge), "watch", staticmethod(watch))
    return night.run()


@pytest.mark.parametrize(
    "hour_s",
    [pytest.param(180, marks=pytest.mark.full), pytest.param(3_600, marks=pytest.mark.slow)],
)
def test_a_goal_that_drifts_is_paused_and_an_idle_hour_is_free(tmp_path, monkeypatch, hour_s):
    assert run(tmp_path, hour_s, monkeypatch).goal.view["stage"] == "done"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "wrong", "invariant"),
    [
        ("mesh.triggers.goals.fingerprint", lambda *_: "", "an idle hour costs nothing"),
        ("mesh.features.tasks.goals.executive._pausing", lambda *_: (), "drifts is paused"),
    ],
)
def test_a_seeded_bug_is_noticed(tmp_path, monkeypatch, target, wrong, invariant):
    monkeypatch.setattr(target, wrong)
    with pytest.raises(Violation, match=invariant):
        run(tmp_path, 180, monkeypatch)
