"""
A seeded simulation of the merge queue: the real `Schedule` and `Turn` against a model of git.

A tree is a set of changes. Each lander is a generator that yields the seconds which its next step
takes, and may crash at any of those points. A lander that is cut off from the mesh still reaches
the git server, and works from its own copy of the queue.
"""

from __future__ import annotations

import heapq
from collections import Counter
from copy import deepcopy
from itertools import count
from random import Random

from attrs import define, field

from mesh.worker.queue import turn as steps
from mesh.worker.queue.schedule import LANDER_PAUSED, TARGET_FAILING, Blame, Entry, Schedule

CHECK_S, TIMEOUT_S, LEASE_S, AGENT_S = 60.0, 600.0, 45.0, 90.0
BROKEN = "broken"


class Violation(AssertionError):
    """An invariant of the queue does not hold."""


@define
class Delivery:
    task: str
    commit: str
    base: frozenset
    is_faulty: bool
    file: str | None
    at_s: float
    holder: str | None = None
    claimed_s: float = 0.0
    wait: str | None = None


@define
class Lander:
    name: str
    schedule: Schedule = field(factory=Schedule)
    #: Its own copy of the queue, while it is cut off.
    copy: dict | None = None
    lacks_tool: bool = False
    is_idle: bool = False
    passed: set = field(factory=set)
    flaked: set = field(factory=set)
    life: int = 0


@define
class World:
    seed: int
    landers_count: int
    tasks: int = 20
    faulty: float = 0.0
    flaky: float = 0.0
    shared_file: float = 0.0
    now_s: float = 0.0
    tree: frozenset = frozenset()
    #: The first-parent history: the task of each lander's commit, and the time.
    landed: list = field(factory=list)
    queue: dict = field(factory=dict)
    done: set = field(factory=set)
    checks: int = 0
    returns: Counter = field(factory=Counter)
    landers: list = field(factory=list)
    _bad: set = field(factory=lambda: {BROKEN})
    _files: dict = field(factory=dict)
    _passes_on: dict = field(factory=dict)
    _events: list = field(factory=list)
    _order: count = field(factory=count)
    random: Random = field(init=False)

    def __attrs_post_init__(self):
        self.random = Random(self.seed)
        self.landers = [Lander(f"lander-{n}") for n in range(self.landers_count)]
        for lander in self.landers:
            self.start(self._lander(lander), lander)
        for n in range(self.tasks):
            file = "changelog" if self.random.random() < self.shared_file else None
            self._deliver(f"task-{n}", file)

    def start(self, process, owner=None, after_s=0.0):
        life = owner and owner.life
        heapq.heappush(
            self._events, (self.now_s + after_s, next(self._order), process, owner, life)
        )

    def run(self, until_s):
        while self._events and self._events[0][0] < until_s and len(self.done) < self.tasks:
            self.now_s, _, process, owner, life = heapq.heappop(self._events)
            is_alive = owner is None or owner.life == life
            if is_alive and (pause_s := next(process, None)) is not None:
                self.start(process, owner, pause_s)

    # -- faults ---------------------------------------------------------------------------------

    def strike(self, until_s):
        """Inject faults, each of which heals by itself."""
        while self.now_s < until_s:
            yield self.random.expovariate(1 / 120)
            lander = self.random.choice(self.landers)
            faults = (self._crash, self._partition, self._break, self._push, self._lose_tool)
            self.start(self.random.choice(faults)(lander))

    def _crash(self, lander):
        lander.life += 1
        life, lander.schedule, lander.is_idle = lander.life, Schedule(), False
        yield LEASE_S
        if lander.life == life:
            for queue in filter(None, (self.queue, lander.copy)):
                self._expire(queue, lambda holder: holder == lander.name)
            self.start(self._lander(lander), lander, self.random.uniform(0, 200))

    def _partition(self, lander):
        if lander.copy is None:
            lander.copy = deepcopy(self.queue)
            yield LEASE_S
            self._expire(self.queue, lambda holder: holder == lander.name)
            self._expire(lander.copy, lambda holder: holder != lander.name)
            yield self.random.uniform(0, 400)
            lander.copy = None

    def _expire(self, queue, is_gone):
        for delivery in queue.values():
            delivery.holder = None if is_gone(delivery.holder) else delivery.holder

    def _break(self, _):
        self.tree |= {BROKEN}
        yield self.random.uniform(100, 900)
        # A fix is a new commit, never the tree from before.
        self.tree = self.tree - {BROKEN} | {f"fix-{next(self._order)}"}

    def _push(self, _):
        self.tree |= {f"person-{next(self._order)}"}
        yield 0

    def _lose_tool(self, lander):
        """Nothing can tell a tool that returns during a turn from a fault of the task."""
        lander.lacks_tool = True
        yield self.random.uniform(300, 900)
        while not lander.is_idle:
            yield 1
        lander.lacks_tool = False

    # -- agents ---------------------------------------------------------------------------------

    def _deliver(self, task, file):
        commit, is_faulty = f"{task}@{next(self._order)}", self.random.random() < self.faulty
        self._bad |= {commit} if is_faulty else set()
        self._files[commit] = file
        self.queue[task] = Delivery(task, commit, self.tree, is_faulty, file, self.now_s)

    def _rework(self, delivery):
        yield AGENT_S
        if delivery.task not in self.done:
            self._deliver(delivery.task, delivery.file)

    # -- a lander -------------------------------------------------------------------------------

    def _view(self, lander):
        queue = self.queue if lander.copy is None else lander.copy
        return sorted(
            queue.values(), key=lambda d: (not d.holder, d.claimed_s if d.holder else d.at_s)
        )

    def _lander(self, lander):
        schedule = lander.schedule
        while True:
            lander.is_idle = True
            yield self.random.uniform(0.5, 2)
            lander.is_idle = False
            if schedule.must_recheck(name(self.tree), self.now_s):
                turn, tree = steps.Turn(schedule, has_check=True, patience_s=0), self.tree
                action = turn.handle(steps.OnlyTarget(name(tree)), self.now_s)
                while isinstance(action, steps.Check):
                    action = turn.handle((yield from self._check(lander, tree)), self.now_s)
                self._judge(lander, tree, passed=action.passed)
            view = self._view(lander)
            entries = [Entry(d.task, d.commit, d.holder not in {None, lander.name}) for d in view]
            schedule.observe(entries)
            if entry := schedule.next(entries, (), (), self.now_s):
                yield from self._turn(lander, view[entries.index(entry)], entry)
            else:
                self._require_reasons(lander, view)

    def _require_reasons(self, lander, view):
        """A lander that stays idle must leave no delivery without a reason."""
        is_full = sum(bool(delivery.holder) for delivery in view) >= lander.schedule.window
        for delivery in view:
            if lander.schedule.is_paused and not delivery.holder:
                delivery.wait = delivery.wait or LANDER_PAUSED
            is_known = delivery.task in lander.schedule.blocked and lander.schedule.trouble
            if not (delivery.holder or delivery.wait or is_full or is_known):
                raise Violation(f"{delivery.task} waits without a reason")

    def _turn(self, lander, delivery, entry):
        delivery.holder, delivery.claimed_s = lander.name, self.now_s
        turn = steps.Turn(lander.schedule, has_check=True, patience_s=TIMEOUT_S)
        action, tip, tree, ahead = steps.Merge(predict=True), None, None, []
        while True:
            yield self.random.uniform(0.1, 0.5)
            match action:
                case steps.Merge(predict):
                    if (ahead := self._ahead(lander, delivery)) is None:
                        return
                    if any(task == delivery.task for task, _ in self.landed):
                        return self._remove(lander, delivery, is_done=True)
                    tip, base = self.tree, self._predict(ahead if predict else ())
                    tree = self._merge(base, delivery)
                    event = steps.Merged(name(tip), tree and name(tree), base != tip)
                case steps.Check(on_target):
                    delivery.wait = None
                    event = yield from self._check(lander, tip if on_target else tree)
                case steps.Await(until_s):
                    event = yield from self._await(lander, delivery, ahead, until_s)
                case steps.Push() if self._ahead(lander, delivery) is None:
                    return
                case steps.Push() if self.tree != tip:
                    event = steps.Raced()
                case steps.Push():
                    self._land(lander, delivery, tree)
                    yield 0.2
                    return self._remove(lander, delivery, is_done=True)
                case _:
                    return self._end(lander, delivery, entry, action, tip)
            action = turn.handle(event, self.now_s)

    def _predict(self, ahead):
        base = self.tree
        for other in ahead:
            base = self._merge(base, other) or base
        return base

    def _await(self, lander, delivery, ahead, until_s):
        while self.now_s < until_s and self._ahead(lander, delivery) == ahead:
            yield 1
        return steps.Woken()

    def _ahead(self, lander, delivery):
        claimed = [other for other in self._view(lander) if other.holder]
        own = (delivery.commit, lander.name)
        at = next((at for at, d in enumerate(claimed) if (d.commit, d.holder) == own), None)
        return None if at is None else claimed[:at]

    def _merge(self, tree, delivery):
        newer = tree - delivery.base - {delivery.commit}
        if delivery.file and any(self._files.get(change) == delivery.file for change in newer):
            return None
        return tree | {delivery.commit}

    def _check(self, lander, tree):
        self.checks += 1
        yield CHECK_S
        flakes = tree not in lander.flaked and self.random.random() < self.flaky
        (lander.flaked.add if flakes else lander.flaked.discard)(tree)
        passed = not (flakes or lander.lacks_tool or tree & self._bad)
        if passed:
            lander.passed.add(tree)
            self._passes_on[tree] = lander
        return steps.Checked(passed)

    def _land(self, lander, delivery, tree):
        if tree not in lander.passed:
            raise Violation(f"{delivery.task} landed without a passed check of its tree")
        if any(task == delivery.task for task, _ in self.landed):
            raise Violation(f"{delivery.task} landed twice")
        self.tree = tree
        self.landed.append((delivery.task, self.now_s))
        lander.schedule.pushed()

    def _judge(self, lander, tree, *, passed):
        is_machine = self._passes_on.get(tree, lander) is not lander
        blame = None if passed else Blame.MACHINE if is_machine else Blame.TARGET
        lander.schedule.judge_target(name(tree), blame, self.now_s)

    def _end(self, lander, delivery, entry, action, tip):
        if isinstance(action, steps.Return):
            if not action.is_conflict and not delivery.is_faulty:
                raise Violation(f"the correct {delivery.task} was blamed")
            if action.target_passed:
                self._judge(lander, tip, passed=True)
            self.returns["conflict" if action.is_conflict else "check"] += 1
            return self._remove(lander, delivery, is_done=False)
        code = "unavailable"
        if isinstance(action, steps.TargetJudged):
            code = TARGET_FAILING
            if action.is_fresh:
                self._judge(lander, tip, passed=False)
        lander.schedule.block(entry, code, self.now_s, is_lasting=code == TARGET_FAILING)
        for own in self._view(lander):
            if (own.commit, own.holder) == (delivery.commit, lander.name):
                own.holder, own.wait = None, code
        return None

    def _remove(self, lander, delivery, *, is_done):
        """End a delivery. What a cut-off lander decides is found again by the others."""
        queue = self.queue if lander.copy is None else lander.copy
        current = queue.get(delivery.task)
        if current is not None and current.commit == delivery.commit:
            del queue[delivery.task]
            if queue is self.queue and is_done:
                self.done.add(delivery.task)
            elif queue is self.queue:
                self.start(self._rework(delivery))


def name(tree):
    return ",".join(sorted(tree)) or "empty"
