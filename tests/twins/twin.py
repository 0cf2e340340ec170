"""One twin: a mesh in virtual time, whose tasks pay, report progress and log in several rounds."""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from attrs import define, field

import mesh
from mesh.api.embedded import Node
from mesh.core.errors import MeshError
from mesh.testing import Cluster
from mesh.testing.virtual.turns import patiently
from mesh.worknode.syntax.text import id_bytes
from tests.twins.answers import Names
from tests.twins.features import NODE, PAUSE_S, Feature

#: Longer than two heartbeats, from which a verdict reports a wait.
ROUND_S = 40
#: What a task does after its rounds. Its input is one of these.
DONE, FAILED, RECEIVING, ASKING, RUNNING = "done", "failed", "receiving", "asking", "running"
_JOBS = 50


@define
class Twin:
    """
    A running mesh with one feature.

    Attributes:
        paid: The handlers' own count of the dollars that each task has paid, by its id.
    """

    feature: Feature
    cluster: Cluster
    m: Any
    swarm: str
    rounds: int
    round_s: float
    paid: Counter[str] = field(factory=Counter)
    names: Names = field(factory=Names)

    def handle(self, task: Any) -> str:
        ending, first_round = self.feature.progress_of(task)
        for number in range(first_round, self.rounds):
            if number > first_round:
                self.feature.end_run(task, ending, number)
            self.feature.step(task, f"round {number}", partial(self._work, task, ending, number))
        if ending == FAILED:
            raise mesh.Fail(f"{task.title} was declined")
        if ending == RECEIVING:
            task.receive(name="reply")
        elif ending == ASKING:
            task.ask("Which size?")
        elif ending == RUNNING:
            self.feature.step(task, "long", partial(time.sleep, 86_400))
        return "shipped"

    def _work(self, task: Any, ending: str, number: int) -> None:
        # The done tasks are the costliest, so that no tie decides which ones a report names.
        cost = 2 if ending == DONE else 1
        self.paid[task.address] += cost
        task.spend(cost)
        task.progress(20 * (number + 1))
        task.log(f"round {number}")
        self.feature.within_step(task)
        time.sleep(self.round_s)

    def create(self, title: str, ending: str, **options: Any) -> str:
        return self.feature.create(self.m, title, under=self.swarm, input=ending, **options)

    def serve(self, m: Any, **options: Any) -> None:
        self.feature.serve(m, self.handle, under=self.swarm, jobs=_JOBS, **options)

    def work_off(self) -> None:
        """Let each task do all its rounds, with a worker that has left afterwards."""

        def serve(m: Any) -> None:
            with suppress(MeshError):  # The session is closed.
                self.serve(m)

        # `until_empty` would wait for the tasks that a call has claimed or deferred.
        with self.cluster.connect(NODE) as m:
            worker = threading.Thread(target=serve, args=[m])
            worker.start()
            self.cluster.sleep(self.rounds * (PAUSE_S + self.round_s))
        worker.join()

    def shows_feature(self, task: str) -> bool:
        async def look(node: Node) -> bool:
            await self.feature.before_call(node)
            return self.feature.has_touched(node.replica.store, id_bytes(task))

        return self.cluster._thread(NODE).call(look)

    def ask(self, operation: str, **args: Any) -> Any:
        """Return an operation's answer, or the code of its refusal."""
        self.cluster._thread(NODE).call(self.feature.before_call)
        try:
            return self.m.ask(operation, **args)
        except MeshError as error:
            return {"refusal": error.code}

    def learn_names(self) -> None:
        # The titles of alerts and messages name tasks.
        for kind in ("task", "subtask", None, "agent"):
            for item in self.m.ask("list", kind=kind, limit=1_000):
                self.names.add(item)


@contextmanager
def open_twin(feature: Feature, *, rounds: int, round_s: float) -> Iterator[Twin]:
    logging.disable(logging.ERROR)
    try:
        with (
            feature.in_force(),
            Cluster([feature.founder], virtual=True) as cluster,
            # On a busy machine, a slow import would let the clock run in only one of the twins.
            patiently(),
        ):
            service = feature.open_service(cluster)
            with cluster.connect(NODE) as m:
                swarm = m.create("Work", kind="swarm", under=service).id
                feature.prepare(m, swarm)
                yield Twin(feature, cluster, m, swarm, rounds, round_s)
    finally:
        logging.disable(logging.NOTSET)
