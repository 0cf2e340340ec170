"""Questions reach their arbiter through other nodes, and go elsewhere if it is gone."""

from __future__ import annotations

import pytest
from attrs import define, field

from mesh.core.inputs import Confirm, Consult, RateCount, SeekWork, Withdraw
from mesh.core.limits import BEAT_MS
from mesh.core.writes import ClaimTask
from mesh.engine import wire
from mesh.swarm.arbiter_messages import Answer, Askers, Purpose, Question
from mesh.swarm.arbiters import ANSWER_MS_MAX, PROBE_MS
from mesh.swarm.clearances import Ruling, Verdict
from mesh.swarm.shares import weight
from tests.mesh.swarm.simulated import Scene

CHAIN = [(0, 1), (1, 2), (2, 3)]
STAR = [(0, 1), (0, 2), (0, 3)]


@define(eq=False)
class Asking(Scene):
    advice: dict = field(factory=dict)

    @classmethod
    def among(cls, edges, askers=range(4)):
        scene = cls.of(4, latency_ms=30, tasks=24, edges=edges)
        for number in askers:
            scene.world.hosts[number].put(SeekWork())
        scene.run(5)
        return scene

    def answered(self, host, reply):
        super().answered(host, reply)
        self.advice[host.number, reply.request] = reply.value

    def task_of(self, number):
        """Return a task whose arbiter is that host, if all four ask."""
        hosts = self.world.hosts
        return next(
            task
            for task in self.tasks
            if min(hosts, key=lambda host: weight(host.signer.public, task)).number == number
        )

    def ask(self, numbers, tasks, *counts, for_s=1):
        """Let hosts ask at the same moment, each for its task, and return their advice."""
        keys = []
        for number, task in zip(numbers, tasks, strict=True):
            host = self.world.hosts[number]
            keys.append((number, host.next_request()))
            host.put(Consult(keys[-1][1], task, 1, counts))
        self.run(for_s)
        return [self.advice[key] for key in keys]


def verdicts(advice):
    return sorted(one.ruling.verdict for one in advice)


@pytest.mark.parametrize("edges", [CHAIN, STAR])
def test_one_of_all_askers_gets_a_task_and_bars_the_others(edges):
    scene = Asking.among(edges)
    advice = scene.ask(range(4), [scene.task_of(3)] * 4)
    assert verdicts(advice) == [Verdict.YES, *[Verdict.TAKEN] * 3]
    assert {len(one.barred) for one in advice} == {3}


def test_one_arbiter_counts_a_rate_for_all_tasks():
    scene = Asking.among(CHAIN)
    advice = scene.ask(range(4), scene.tasks[:4], RateCount(scene.tasks[9], 2, 60_000, 0))
    assert verdicts(advice) == [Verdict.YES] * 2 + [Verdict.FULL] * 2


def test_a_withdrawn_clearance_goes_to_the_next_asker():
    scene = Asking.among(CHAIN)
    task = scene.task_of(3)
    (first,) = scene.ask([0], [task])
    scene.world.hosts[0].put(Withdraw(first.arbiter, task))
    scene.run(1)
    assert verdicts(scene.ask([1], [task])) == [Verdict.YES]


def test_a_node_that_never_seeks_work_is_no_arbiter_and_is_not_barred():
    scene = Asking.among(STAR, askers=[1, 2])
    keys = [host.signer.public for host in scene.world.hosts]
    (advice,) = scene.ask([1], [scene.task_of(3)])
    assert advice.arbiter in keys[1:3]
    assert advice.barred == (keys[2],)


def test_a_yes_bars_nobody_while_the_askers_change():
    scene = Asking.among(STAR, askers=[1, 2])
    scene.world.hosts[3].put(SeekWork())
    scene.run(0.5)
    assert scene.ask([1], [scene.tasks[0]])[0].barred == ()


@pytest.mark.parametrize(("is_barred", "least_s", "most_s"), [(False, 1, 1.1), (True, 0.12, 0.2)])
def test_a_yes_replaces_the_timed_wait_but_not_the_confirmation(is_barred, least_s, most_s):
    scene = Asking.among(STAR)
    host = scene.world.hosts[1]
    heard = host.running.machines.beats.heard
    # As if the others' claims had lately taken a second to arrive.
    for known in heard.values():
        known.delay_ms = 1_000
    began_s = scene.world.now_s
    request = host.next_request()
    scene.world.submit(host, ClaimTask(scene.tasks[0], 45_000))
    host.put(Confirm(request, barred=tuple(heard) if is_barred else ()))
    scene.run(2)
    assert least_s <= scene.replies[1, request] - began_s <= most_s


def test_the_next_in_rank_answers_for_a_dead_arbiter_at_once():
    scene = Asking.among(STAR)
    scene.world.hosts[3].die(is_power_loss=False)
    scene.run(0.5)
    advice = scene.ask([1, 2], [scene.task_of(3)] * 2)
    assert verdicts(advice) == [Verdict.YES, Verdict.TAKEN]
    assert [one.barred for one in advice] == [(), ()]


def test_a_silent_arbiter_is_awaited_once_and_again_when_it_has_answered():
    scene = Asking.among(STAR)
    task, key = scene.task_of(3), scene.world.hosts[3].signer.public
    scene.world.partition({0, 1, 2}, {3})
    assert verdicts(scene.ask([1], [task], for_s=ANSWER_MS_MAX / 1000 + 0.1)) == [Verdict.NONE]
    assert scene.ask([1], [task])[0].arbiter not in {None, key}
    scene.world.heal()
    scene.run((BEAT_MS + PROBE_MS) / 1000)
    assert scene.ask([1], [task])[0].arbiter == key


def test_a_question_ends_with_the_last_link():
    scene = Asking.among(STAR)
    scene.world.partition({0, 2, 3}, {1})
    assert verdicts(scene.ask([1], [scene.task_of(3)], for_s=5.5)) == [Verdict.NONE]


def test_nobody_is_awaited_where_peers_ignore_the_messages(monkeypatch):
    for kind in (Askers, Question, Answer):
        monkeypatch.delitem(wire._READERS, wire.TAGS[kind])
    scene = Asking.among(STAR)
    (advice,) = scene.ask([1], [scene.task_of(3)], for_s=0.1)
    assert (advice.ruling.verdict, advice.barred) == (Verdict.YES, ())


def test_messages_with_a_false_path_or_number_are_dropped():
    scene = Asking.among(STAR)
    hub, first, second, _ = scene.world.hosts
    machine = hub.running.machines.arbiters
    link = next(n for n, key in machine.beats.links.items() if key == first.signer.public)
    forged = Question(hub.signer.public, (second.signer.public,), 1, Purpose.CLAIM, scene.tasks[0])
    assert machine.handle(link, forged, hub.now) == []
    for path in [(hub.signer.public,), (second.signer.public,)]:
        assert machine.handle(link, Answer(path, 99, Ruling(Verdict.YES)), hub.now) == []
