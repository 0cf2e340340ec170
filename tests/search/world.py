"""Plays a scenario's events on a cluster in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import logging
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from mesh import Denied
from mesh.testing import Cluster
from tests.judging.history import ALL
from tests.judging.ledger import Ledger
from tests.judging.programs import PLANNED, Worker
from tests.judging.provider import Provider
from tests.search.acts import ACTS, Person
from tests.search.features import FEATURES, NewTask
from tests.search.layout import (
    CATCH_UP_S,
    ELSEWHERE,
    FOUNDER,
    HEARTBEAT_S,
    JOBS,
    MAIN,
    MAPS,
    SWARM,
)
from tests.search.scenarios import Event, Scenario

#: The nodes need this long to learn of each other's workers, and the voters to elect a leader.
WARM_UP_S = 8


@contextmanager
def open_world(scenario: Scenario, folder: Path) -> Iterator[World]:
    """Start the scenario's hosts. The ledger goes into *folder*."""
    options = {"virtual": True, "seed": scenario["seed"], "beat_s": _heartbeat_s(scenario)}
    restricted = _restricted_hosts(scenario)
    hosts = {host: region for host, region in scenario["hosts"].items() if host not in restricted}
    with Cluster(hosts, **options) as cluster, ExitStack() as stack:
        yield World(scenario, cluster, folder, stack)


def _restricted_hosts(scenario: Scenario) -> list[str]:
    """Return the hosts that are invited for the swarm alone."""
    return [host for host in scenario["hosts"] if host in scenario.get("restricted", ())]


def _heartbeat_s(scenario: Scenario) -> float:
    return scenario.get("heartbeat_s", HEARTBEAT_S)


class World:
    def __init__(
        self, scenario: Scenario, cluster: Cluster, folder: Path, stack: ExitStack
    ) -> None:
        self.scenario = scenario
        self.cluster = cluster
        self.ledger = Ledger(folder, time.time)
        self.note = self.ledger.note
        #: The people at the hosts that are running.
        self.people: dict[str, Person] = {}
        #: The ids of the scenario's tasks, by their keys.
        self.ids: dict[str, str] = {}
        #: What each host's `serve` is called with.
        self.serve_options = {"under": SWARM, "jobs": JOBS}
        #: What replaces some of those options on one host.
        self.serve_options_by_host: dict[str, dict[str, Any]] = {}
        #: The hosts that have an async `work()` loop for each job, in place of `serve`.
        self.hosts_with_loops: set[str] = set()
        #: The hosts whose handlers swallow `Stopped`.
        self.stubborn_hosts: set[str] = set()
        self.provider = Provider(scenario["seed"])
        #: The worker of each host's present life.
        self.workers: dict[str, Worker] = {}
        #: The hosts whose workers know the instruction `patch`.
        self.hosts_with_new_code: set[str] = set()
        #: How long the mesh runs before the scenario begins.
        self.warm_up_s = WARM_UP_S
        #: An error in the log is no finding if it has one of these texts.
        self.expected_errors = [PLANNED]
        self.frozen_hosts: set[str] = set()
        #: Hosts with a worker and no person, which a feature adds and removes.
        self._guests: set[str] = set()
        self.features = [FEATURES[name](self, it) for name, it in scenario["features"].items()]
        #: What lasts as long as the world.
        self.stack = stack
        self._lives: Counter[str] = Counter()
        self._ledgers_of_workers: dict[str, Ledger] = {}
        self._planned: set[str] = set()
        self._numbers = itertools.count(1)
        #: The number of the fault that keeps each host down, or that cuts it off.
        self._deaths: dict[str, int] = {}
        self._cuts: list[int] = []
        self._unlinked: list[str] = []
        self._note_logged_errors()
        for host in cluster.names:
            self._connect(host)

    @property
    def founder(self) -> Any:
        """The founder's session."""
        return self.people[FOUNDER].session

    def play(self) -> None:
        self._set_up()
        began_s = time.time()
        heartbeat_s = _heartbeat_s(self.scenario)
        self.note("begin", aftermath_s=CATCH_UP_S, spread_s=0.5, heartbeat_s=heartbeat_s)
        for feature in self.features:
            feature.begin()
        for task in self.scenario["tasks"]:
            self.create(task)
        for event in self.scenario["events"]:
            self.cluster.sleep(max(0, began_s + event["at"] - time.time()))
            self.tend()
            self._cause(event)

    def tend(self) -> None:
        for feature in self.features:
            feature.tend()

    def _set_up(self) -> None:
        for path in (SWARM, MAIN, ELSEWHERE, MAPS):
            parent, _, name = path.rpartition("/")
            self.founder.create(name, kind="swarm", under=parent or None)
        for host in _restricted_hosts(self.scenario):
            self.cluster.invite(host, under=SWARM, region=self.scenario["hosts"][host])
            self._connect(host)
        for feature in self.features:
            feature.set_up()
        self.cluster.converge()
        for host in self.cluster.names:
            self._start_programs(host)
        self.cluster.sleep(self.warm_up_s)

    def create(self, drawn: dict[str, Any]) -> None:
        task = NewTask(job={**drawn, "type": "plain"}, options={"under": MAIN, "set": {}})
        for feature in self.features:
            feature.prepare(task)
        self.ids[task.key] = (task.create or self.create_plain)(task)
        self.note("ack", what="task", key=task.key, host=FOUNDER, **task.facts)

    def create_plain(self, task: NewTask) -> str:
        return str(self.founder.create(task.key, input=task.job, **task.options).id)

    def _cause(self, event: Event) -> None:
        host = event["host"]
        # A shrunk scenario may have lost the host.
        if host not in self.cluster.names:
            return
        if "key" not in event:
            # A shrunk scenario may have lost the feature.
            for owner in (it for it in (self, *self.features) if hasattr(it, event["act"])):
                getattr(owner, event["act"])(host, *event.get("arguments", ()))
        elif self.is_awake(host):
            self.act(event["act"], host, self._aim(event))

    # Workers.

    def _start_programs(self, host: str) -> None:
        self.cluster.start(host, self._program(host))
        for program in filter(None, (it.program(host) for it in self.features)):
            self.cluster.start(host, program)

    def _program(self, host: str) -> Callable[[Any], Any]:
        options = self.serve_options | self.serve_options_by_host.get(host, {})

        async def serve(session: Any) -> None:
            await session.serve(self._new_worker(host).handle, **options)

        def serve_in_threads(session: Any) -> None:
            session.serve(self._new_worker(host).handle_in_thread, **options)

        async def loop(session: Any, worker: Worker) -> None:
            async for task in session.work(under=SWARM):
                async with task:
                    task.result = await worker.handle(task)

        async def work(session: Any) -> None:
            worker = self._new_worker(host)
            await asyncio.gather(*(loop(session, worker) for _ in range(options["jobs"])))

        if host in self.hosts_with_loops:
            return work
        return serve_in_threads if self.scenario["is_threaded"] else serve

    def invite_guest(self, host: str, **options: Any) -> None:
        self.cluster.invite(host, **options)
        self._guests.add(host)

        async def serve(session: Any) -> None:
            try:
                await session.serve(self._new_worker(host).handle, **self.serve_options)
            except Denied as error:
                if "revoked" not in error.message:
                    raise

        self.cluster.start(host, serve)

    def remove_guest(self, host: str) -> None:
        self.cluster.kill(host)
        self._ledgers_of_workers[host].close()
        self.note("died", host=host, life=self._life(host), was_ordered=True)

    def _new_worker(self, host: str) -> Worker:
        self._lives[host] += 1
        life = self._life(host)
        ledger = Ledger(self.ledger.folder, time.time).stamped(host=host, life=life)
        self._ledgers_of_workers[host] = ledger
        # The block's end unwinds the handlers, which is no part of the scenario.
        self.stack.callback(ledger.close)
        self.workers[host] = Worker(
            ledger,
            life,
            planned=self._planned,
            provider=self.provider,
            is_new=host in self.hosts_with_new_code,
            is_stubborn=host in self.stubborn_hosts,
        )
        return self.workers[host]

    def _life(self, host: str) -> str:
        return f"{host}.{self._lives[host]}"

    def _note_logged_errors(self) -> None:
        handler = _ErrorNotes(self.ledger, self.expected_errors)
        logging.root.addHandler(handler)
        self.stack.callback(logging.root.removeHandler, handler)

    # People.

    def _connect(self, host: str) -> None:
        session = self.stack.enter_context(self.cluster.connect(host))
        self.people[host] = Person(session, self.ledger.stamped(host=host), self._numbers)

    def is_awake(self, host: str) -> bool:
        return host in self.people and host not in self.frozen_hosts

    def act(self, name: str, host: str, key: str, task: str | None = None) -> None:
        """Have the person at *host* act. A task that the scenario does not list needs its id."""
        if task := task or (SWARM if key == ALL else self.ids.get(key)):
            ACTS[name].function(self.people[host], key, task)

    def _aim(self, event: Event) -> str:
        """Return the event's key, or else that of the next task to which its act applies."""
        key = event["key"]
        stages = ACTS[event["act"]].stages
        if key == ALL or not stages:
            return key
        tasks = self.people[event["host"]].session.list(under=SWARM, kind="task")
        fitting = {task["id"] for task in tasks if task["stage"] in stages}
        in_turn = sorted(self.ids, key=lambda other: (other < key, other))
        return next((other for other in in_turn if self.ids[other] in fitting), key)

    # Faults.

    def kill(self, host: str) -> None:
        if host in self.people:
            self._deaths[host] = self.note_fault("kill", hosts=[host])
            # The worker can still act while the cluster prepares the kill.
            self.cluster.kill(host)
            self._ledgers_of_workers[host].close()
            self.note("died", host=host, life=self._life(host), was_ordered=True)
            del self.people[host]

    def start(self, host: str) -> None:
        if host not in self.people and host not in self._guests:
            self.cluster.restart(host)
            self._connect(host)
            self.note("healed", id=self._deaths.pop(host))

    def deploy(self, host: str) -> None:
        """Stop a host's worker as SIGTERM does, and start one with the other code."""
        if host in self.people:
            number = self.note_fault("terminate", hosts=[host])
            self.cluster.stop(host)
            self._ledgers_of_workers[host].close()
            self.note("died", host=host, life=self._life(host), was_ordered=True)
            self.hosts_with_new_code ^= {host}
            self._start_programs(host)
            self.note("healed", id=number)

    def split(self, host: str) -> None:
        """Cut a host off by closing its connections, as a firewall may."""
        self.note_cut("split", host, self.others(host))
        self.cluster.unlink(host, self.others(host))
        self._unlinked.append(host)

    def silence(self, host: str) -> None:
        """Cut a host off without closing a connection."""
        self.note_cut("silence", host, self.others(host))
        self.cluster.link(host, self.others(host), silent=True)

    def heal(self, _: str = "") -> None:
        while self._unlinked:
            host = self._unlinked.pop()
            self.cluster.link(host, self.others(host))
        self.cluster.heal()
        while self._cuts:
            self.note("healed", id=self._cuts.pop())

    def others(self, host: str) -> list[str]:
        return [other for other in self.cluster.names if other != host]

    def note_cut(self, kind: str, host: str, others: list[str]) -> None:
        """Note a fault of links, which the next `heal` ends."""
        pairs = [(host, other) for other in others]
        self._cuts.append(self.note_fault(kind, pairs=pairs))

    def note_fault(self, kind: str, hosts: Any = (), pairs: Any = (), **facts: Any) -> int:
        # The cluster can cause a fault only when every node answers.
        while self.frozen_hosts:
            self.cluster.sleep(0.1)
        number = next(self._numbers)
        self.note("fault", id=number, kind=kind, hosts=hosts, pairs=pairs, **facts)
        return number


class _ErrorNotes(logging.Handler):
    """Notes what the SDK logs as an error, apart from the failures that a program has planned."""

    def __init__(self, ledger: Ledger, expected: list[str]) -> None:
        super().__init__(logging.ERROR)
        self._expected = expected
        self._ledger = ledger

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        text = record.getMessage()
        if error:
            text += "".join(traceback.format_exception(error))[-1500:]
        if not any(it in text for it in self._expected):
            self._ledger.note("internal_error", log=record.name, error=text, count=1)
