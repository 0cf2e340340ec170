"""Runs many generated handlers to their ends, with a person who answers and redrives."""

from collections import Counter
from contextlib import suppress
from itertools import count

import anyio
from attrs import define, frozen

import mesh
from tests.mesh.api.sdk.handlers.agent import Ledger, Run, finish
from tests.mesh.api.sdk.handlers.draw import RACES

_ROUNDS_MAX = 40
#: The failures by an outage after which a person gives a task up.
_RETRIES_MAX = 6
_JOBS = 20
_numbers = count(1)


@frozen(kw_only=True)
class Worker:
    """How the handlers are served."""

    is_plain: bool
    replay: bool
    backend: str = "asyncio"


@define
class Ending:
    """How a task has ended: `done`, `refused`, or `failed` by outages."""

    ledger: Ledger
    end: str
    reason: str
    result: object
    flags: list
    was_apart: bool
    #: It has the flag `unread_message`, which is not among `flags`.
    has_unread: bool = False


class Trial:
    """The tasks of *cases*, in a swarm of their own on the first two machines of *cluster*."""

    def __init__(self, cluster, cases, worker, people):
        self._cluster = cluster
        self._worker = worker
        self._people = people
        self._first = cluster.names[0]
        person = people[self._first]
        self._swarm = person.create(f"Trial {next(_numbers)}", kind="swarm").id
        self._ledgers = {
            person.create(f"Case {case.seed}", under=self._swarm, retries=0).id: Ledger(case)
            for case in cases
        }
        #: The task of each part that has run, and the latest run of each task on each machine.
        self._addresses = {}
        self._latest = {}
        self._given_up = {}
        self._late = []
        self._paused = set()
        self._was_apart = False
        self._sent = Counter()
        for task, ledger in self._ledgers.items():
            # A message that is given back must come before the next one.
            for _ in range(2 if ledger.case.wait in RACES else ledger.case.receives):
                self._send(self._first, task)

    def run(self, *, is_partitioned=False):
        if is_partitioned:
            self._run_apart()
        for _ in range(_ROUNDS_MAX):
            if not self._round(self._first):
                return [self._ending(task) for task in self._ledgers]
        raise AssertionError("some tasks never end")

    def _run_apart(self):
        """After a common start, both sides of a partition work on each task for a while."""
        first, second = self._cluster.names[:2]
        self._was_apart = True
        self._round(first)
        self._cluster.converge()
        self._cluster.partition(second)
        for machine in (first, second, second, first):
            self._round(machine, attends=lambda ledger: ledger.random.random() < 0.7)
        self._cluster.heal()
        self._cluster.converge()

    def _round(self, machine, attends=lambda ledger: True):
        """Serve what is ready, then attend to what waits; return whether anything is still open."""
        person = self._people[machine]
        late = [it for it in self._late if it[0] == machine]
        self._late = [it for it in self._late if it[0] != machine]
        anyio.run(self._serve, machine, backend=self._worker.backend)
        # By now another run has replaced the one that these records are from.
        for _, report in late:
            person.ask("loop_report", runs=[report])
        for place in [it for it in self._paused if it[0] == machine]:
            self._paused.remove(place)
            with suppress(mesh.Precondition):
                person.ask("resume", node=place[1])
        for question in person.questions(under=self._swarm):
            if attends(self._ledgers[self._asker(question)]):
                self._answer(person, question)
        is_open = False
        for task in person.list(under=self._swarm, kind="task"):
            if task.stage == "failed" and task.id not in self._given_up:
                self._redrive(person, machine, task.id)
            if task.stage == "waiting" and self._ledgers[task.id].case.wait == "receive":
                self._send(machine, task.id)
            is_open |= task.stage != "done" and task.id not in self._given_up
        return is_open

    def _send(self, machine, task):
        """Deliver a machine's next event twice. Both sides of a partition use the same keys."""
        ledger = self._ledgers[task]
        is_new = False
        while not is_new:
            self._sent[machine, task] += 1
            event = f"event {self._sent[machine, task]}"
            is_new = self._people[machine].send(task, event, key=event)
        assert not self._people[machine].send(task, event, key=event)
        ledger.trace.append(f"{event} is sent to {machine}")
        ledger.sent.add(event)

    def _asker(self, question):
        return self._addresses[question["task"]["id"]]

    def _answer(self, person, question):
        ledger = self._ledgers[self._asker(question)]
        word = "yes" if ledger.random.random() < 0.85 else "no"
        draft = ledger.read[question["id"]]
        ledger.trace.append(f"a person says {word} to {question['text']} ({draft})")
        ledger.yeses[draft] += word == "yes"
        person.answer(question["task"]["id"], word, question=question["id"])

    def _redrive(self, person, machine, task):
        ledger = self._ledgers[task]
        reason = person.show(task)["attempts"][-1]["reason"] or ""
        run = self._latest.get((machine, task))
        is_refused = "Outage" not in reason and "killed" not in reason
        if is_refused and not (run and run.is_dead):
            self._given_up[task] = "refused", reason
        elif len(ledger.runs) > _ROUNDS_MAX // 2 + _RETRIES_MAX:
            self._given_up[task] = "failed", reason
        else:
            person.redrive(task)

    async def _serve(self, machine):
        def begin(task):
            # These handlers also run on releases that have no restarts.
            address = getattr(task, "address", task.id)

            def pause(_):
                with suppress(mesh.MeshError):
                    self._people[machine].ask("pause", node=address, now=True)
                    self._paused.add((machine, address))

            ledger = self._ledgers[address]
            run = Run(ledger, task, is_plain=self._worker.is_plain, pause=pause)
            self._addresses[task.id] = address
            self._latest[machine, address] = self._latest[machine, task.id] = run
            return run.handle()

        async def awaiting(task):
            return await begin(task)

        def plain(task):
            return finish(begin(task))

        async with self._cluster.connect(machine) as session:
            session.perform = self._without_the_dead(machine, session.perform)
            await session.serve(
                plain if self._worker.is_plain else awaiting,
                under=self._swarm,
                jobs=_JOBS,
                until_empty=True,
                patience=0,
                replay=self._worker.replay,
            )
            for question in await session.questions(under=self._swarm):
                self._note_read(machine, question)

    def _note_read(self, machine, question):
        """A person reads the draft that the run which has asked is about."""
        task = self._asker(question)
        ledger = self._ledgers[task]
        if question["id"] not in ledger.read:
            ledger.read[question["id"]] = self._latest[machine, task].asked[question["text"]]

    def _without_the_dead(self, machine, perform):
        """Keep the steps and requests of dead runs from the node, as a real death does."""

        def passed(report):
            task, facts = report
            run = self._latest.get((machine, task))
            if not (facts.get("step") and run.is_dead):
                return report
            if run.late_records is not None:
                self._late.append((machine, report))
            return [task, {"attempt": facts["attempt"]}]

        async def filtered(operation, arguments):
            if operation == "loop_report":
                arguments = {**arguments, "runs": list(map(passed, arguments["runs"]))}
            ends_run = operation in {"steps_question", "steps_suspend", "steps_restart"}
            # A call without a task only probes the node's version.
            if (
                ends_run
                and "node" in arguments
                and self._latest[machine, arguments["node"]].is_dead
            ):
                raise mesh.Fail("killed")
            return await perform(operation, arguments)

        return filtered

    def _ending(self, task):
        person = self._people[self._first]
        shown = person.show(task)
        is_done = shown.stage == "done"
        end, reason = ("done", "") if is_done else self._given_up[task]
        # A flag that is about a run is on that run's part.
        parts = {part for part, address in self._addresses.items() if address == task} - {task}
        views = [shown, *map(person.show, sorted(parts))]
        flags = [flag["code"] for view in views for flag in view.get("flags") or ()]
        return Ending(
            ledger=self._ledgers[task],
            end=end,
            reason=reason,
            result=person.result(task) if is_done else None,
            flags=[it for it in flags if it != "unread_message"],
            has_unread="unread_message" in flags,
            was_apart=self._was_apart,
        )
