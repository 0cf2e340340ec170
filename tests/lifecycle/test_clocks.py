"""Each use of `Fact.saw` has a race that goes wrong if the clock decides in its place."""

import pytest

from mesh.features.agents.attempt_notes import summary_of
from mesh.features.landing.corrections import missed_rejections
from mesh.features.tasks.goals.breakdown import planning_of
from mesh.features.tasks.goals.judgement import judgement_of
from mesh.operations.context import Context
from mesh.worknode.lifecycle.facts import Fact
from mesh.worknode.lifecycle.writer import HistoryWriter
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.clocks import by_the_clock, uses
from tests.lifecycle.schedules import play
from tests.lifecycle.world import STARTS, World

#: Schedules on which the clock breaks a rule.
BY_A_RULE = {
    "Delivered ends Delivered": ("running", "a:deliver b:fail"),
    "Rejected ends Delivered": ("delivered", "a:reject a:deliver b:reject"),
    "Queued ends Cancelled": ("new", "a:cancel b:cancel b:reopen"),
    "Objected ends Closed": ("built-goal", "a:object b:met"),
    "deliveries._hold": ("approved", "a:hold b:hold b:approve"),
    "history.has_race": ("new", "a:cancel b:cancel b:reopen"),
    "history.plans": ("unattended-goal", "a:plan b:plan"),
    "history.overridden": ("delivered", "b:reject a:reject a:deliver a:attest a:land"),
    "history.overridden 2": ("landed", "a:reopen b:reopen a:deliver a:land"),
    "history.overridden 3": ("asked", "b:cancel b:reopen a:answer a:deliver a:land"),
    "history._knew": ("new", "a:cancel a:reopen b:deliver b:attest b:land"),
    "rival_plans.stray_writes": ("built-goal", "a:plan a:approve b:approve"),
    "stops._is_requeued": ("new", "a:ask b:cancel b:reopen"),
}


class Probe(World):
    """A world with steps that the enumeration lacks, and with what the rules do not look at."""

    def _writer(self, machine):
        return HistoryWriter(machine.replica.store, machine.node_key, id_bytes(self.task))

    async def _drop(self, machine, _):
        await machine.submit(self._writer(machine).dropped())

    async def _undrop(self, machine, _):
        await machine.submit(self._writer(machine).undropped())

    async def _prompt(self, machine, step):
        await self._begin(machine, step)
        attempt = machine.history(self.task).state.holder.attempt
        await machine.call("worker_seen", "agent", node=self.task, attempt=attempt)

    def stage(self, machine):
        return machine.stage(self.task)

    def verdict(self, machine):
        judgement = judgement_of(machine.replica, id_bytes(self.task))
        return judgement and judgement["verdict"]

    def rejection(self, machine):
        return planning_of(Context(machine, True), id_bytes(self.task))["rejection"]

    def objections(self, machine):
        judging = planning_of(Context(machine, True), id_bytes(self.task))["judging"]
        return (judging["objection"] or "").count("Not like this")

    def has_own_summary(self, machine):
        return summary_of(machine.replica, id_bytes(self.task)) == self.delivered(machine)

    def missed_rejections(self, machine):
        return len(missed_rejections(machine.replica, id_bytes(self.task)))


#: Schedules on which it breaks none, with the outcome that it changes.
BY_THE_OUTCOME = {
    # No enumerated step drops a task while another machine decides on it.
    "Undone ends Accepted": ("new", "a:drop b:drop b:undrop", Probe.stage, "cancelled"),
    "Queued ends Dropped": ("new", "a:cancel a:reopen b:drop", Probe.stage, "ready"),
    # The rules allow a goal to be judged again, or to end without its further subtasks.
    "Queued ends Closed": ("built-goal", "a:met b:cancel b:reopen", Probe.stage, "done"),
    "history._has_seen_last_plans": (
        "built-goal",
        "a:plan a:approve b:met",
        Probe.stage,
        "waiting",
    ),
    # The rules allow a delivery to be lost if it has missed one of two reopenings.
    "history._round_of": ("landed", "a:reopen a:deliver b:reopen", Probe.stage, "landing"),
    # These decide a text for an agent or a person.
    "history.judgement": ("built-goal", "a:object b:met", Probe.verdict, "not_met"),
    "breakdown.planning_of": (
        "proposed-goal",
        "a:reject b:approve",
        Probe.rejection,
        "Not like this",
    ),
    "judgement._objection": ("built-goal", "a:object b:object", Probe.objections, 2),
    "judgement._objection 2": (
        "built-goal",
        "a:object b:plan b:approve b:work b:work",
        Probe.objections,
        1,
    ),
    "attempt_notes.summary_of": ("new", "a:deliver b:fail b:deliver", Probe.has_own_summary, True),
    # The enumerated agents do not record what they were given.
    "corrections.missed_rejections": (
        "approved",
        "b:reject a:conflict a:prompt a:deliver a:approve a:land",
        Probe.missed_rejections,
        1,
    ),
}


def test_every_use_has_a_race():
    assert sorted(uses()) == sorted([*BY_A_RULE, *BY_THE_OUTCOME])


@pytest.mark.parametrize("use", BY_A_RULE)
async def test_a_rule_notices_the_clock(use, monkeypatch):
    assert (await play(*BY_A_RULE[use]))[2] == []
    monkeypatch.setattr(Fact, "saw", by_the_clock(use))
    assert (await play(*BY_A_RULE[use]))[2]


@pytest.mark.parametrize("use", BY_THE_OUTCOME)
async def test_the_clock_changes_an_outcome(use, monkeypatch):
    start, schedule, read, expected = BY_THE_OUTCOME[use]

    async def outcome():
        world = Probe(STARTS[start])
        await world.set_up()
        for step in schedule.split():
            await world.take(*step.split(":"))
        assert await world.meet()
        return read(world, world.machines["a"])

    assert await outcome() == expected
    monkeypatch.setattr(Fact, "saw", by_the_clock(use))
    assert await outcome() != expected
