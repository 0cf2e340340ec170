"""
The whole life of one task, as a graph: every state that it can reach, and every move from there.

Each move calls the real operations on nodes in memory. A state is what the product says of the
task, with what is left of each allowance. The allowances are lowered to one, which keeps the graph
small. So a cycle in the graph is a way round that uses up nothing, and may be repeated for ever.
"""

from collections import deque
from contextlib import ExitStack, contextmanager
from enum import Enum, auto
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from unittest.mock import patch

from attrs import define, field, frozen

from mesh.features.runs import claim_reaper, worker_queue
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.features.tasks.goals import judgement, replanning
from mesh.features.tasks.outcomes import reruns, returns
from mesh.operations.context import Context
from mesh.runs.attempt import final_call
from mesh.runs.outcomes import Outcome, Report
from mesh.worknode.backlog.task import RETRY_MS_MAX
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.lifecycle.world import BASE, Start, Step, World, _cut_off

JOB = "@worker-1:1:1"
#: A world is given up after this many moves, since a long history is slow.
_MOVES_MAX = 30


class By(Enum):
    """Who makes a move."""

    #: Workers, reviewers, landers and bad luck.
    MESH = auto()
    PERSON = auto()
    #: The named exceptions of the guarantee: the task's own wish to wait, and outages.
    EXCEPTION = auto()


#: How a run can end. A new `Outcome` must be added here, or a test fails.
ENDS = {
    "finish": (By.MESH, Report(Outcome.DONE)),
    "fail": (By.MESH, Report(Outcome.TASK_FAILED, "It does not work")),
    "ask": (By.MESH, Report(Outcome.NEEDS_ANSWER, "Which one?")),
    "interrupt": (By.MESH, Report(Outcome.INTERRUPTED)),
    "stop": (By.MESH, Report(Outcome.STOPPED, "the brake is on")),
    "takeover": (By.MESH, Report(Outcome.LOST)),
    "defer": (By.EXCEPTION, Report(Outcome.DEFERRED, retry_after_s=1)),
    "outage": (By.EXCEPTION, Report(Outcome.WORKER_FAILED)),
}
_RETURNS = {"conflict": "conflict", "stale": "stale", "break": "check", "refuse": "refused"}
#: A person's moves, each with its operation.
_COMMANDS = {
    "cancel": ("cancel", {}),
    "reopen": ("reopen", {}),
    "redrive": ("redrive", {}),
    "answer": ("answer", {"text": "That one"}),
    "pause": ("pause", {}),
    "brake": ("pause", {"now": True}),
    "resume": ("resume", {}),
    "approve": ("review", {"approve": True}),
    "object": ("review", {"reject": "Not like this"}),
    "correct": ("tell", {"text": "Use the other file", "now": True}),
    "rescue": ("redrive", {}),
}
#: The moves that only some settings have.
TROUBLES = frozenset(
    {"interrupt", "crash", "takeover", "split", "defer", "outage", "pause", "brake", "ask"}
    | {"hold", "correct", "feedback", "cancel", "reopen", *_RETURNS}
)
_ENDED = {"done", "cancelled"}


def mover(move):
    return By.PERSON if move in _COMMANDS else ENDS.get(move, (By.MESH,))[0]


@frozen
class Setting:
    start: Start
    troubles: frozenset = field(converter=lambda it: frozenset(it.split()))


@frozen
class State:
    stage: str
    is_offered: bool
    is_claimed: bool
    stops: frozenset
    #: The verdicts that its delivery lacks; None if it has none.
    missing: tuple | None
    subtasks: frozenset
    has_check: bool
    failures: int
    #: The allowances that are used up, and a goal's round.
    used: tuple

    @property
    def shows_need_of_person(self):
        """Whether the report or `mesh why` tells a person to act."""
        stages = {"needs_answer", "paused", "failed", "review"}
        return self.stage in stages or "failed" in self.subtasks or bool(self.stops)


@contextmanager
def _small_allowances():
    with ExitStack() as stack:
        for table in (reruns.RERUNS_MAX, returns.FREE_MAX):
            stack.enter_context(patch.dict(table, dict.fromkeys(table, 1)))
        stack.enter_context(patch.object(worker_queue, "FREE_TAKEOVERS_MAX", 1))
        # No process belongs to the worker that dies here.
        stack.enter_context(patch.object(claim_reaper, "ProcessTree"))
        yield


class Life(World):
    """One task. The second machine appears only to take it over, and the two then swap roles."""

    def __init__(self, setting):
        super().__init__(setting.start)
        self.troubles = setting.troubles
        self.here, self.away = self.machines.values()

    async def set_up(self):
        await super().set_up()
        await self.here.call("update", node=self.task, set=[["max_retries", "1"]])

    def _subtasks(self, *, checks=False):
        tasks = self.here.tasks
        tasks.refresh()
        below = tasks.links.open_subtasks(id_bytes(self.task))
        own = (id_text(it) for it in below if checks == bool(checked_task(tasks.store, it)))
        return {it: self.here.stage(it) for it in own}

    def state(self):
        machine, task = self.here, id_bytes(self.task)
        replica, history = machine.replica, machine.history(self.task)
        context = Context(machine, is_running=True)
        used = [it for it in reruns.RERUNS_MAX if not reruns.rerun_writes(context, task, it, 0)]
        used += (it for it in returns.FREE_MAX if not returns.is_free(replica, task, it))
        used += ["takeover"] * (history.state.takeovers >= worker_queue.FREE_TAKEOVERS_MAX)
        if self.start.goal is not None:
            used += (judgement.is_due(replica, task), judgement._next_round(replica, task))
            used.append(replanning.was_replanned(replica, task))
        stage = machine.stage(self.task)
        later_ms = machine.now().wall_ms + RETRY_MS_MAX + 60_000
        return State(
            stage=stage.value,
            is_offered=task in list(machine.tasks.search.ready(later_ms)),
            is_claimed=history.state.holder is not None,
            stops=frozenset(type(it).__name__ for it in machine.tasks.stops(task)),
            missing=history.current and tuple(history.current.missing),
            subtasks=frozenset(it.value for it in self._subtasks().values()),
            has_check=bool(self._subtasks(checks=True)),
            failures=min(history.state.failures, 2),
            used=tuple(used),
        )

    def moves(self, state):
        found = ["reopen"] if state.stage in _ENDED else self._moves_of_open(state)
        return [move for move in found if move not in TROUBLES or move in self.troubles]

    def _moves_of_open(self, state):
        found = ["cancel"]
        found += ["resume"] if state.stops & {"Paused", "Braked"} else ["pause", "brake"]
        if state.is_claimed and "Braked" in state.stops:
            return [*found, "stop"]
        if state.is_claimed and self.start.goal is not None:
            is_due = judgement.is_due(self.here.replica, id_bytes(self.task))
            return [*found, "plan", "fail", *["met"] * is_due]
        if state.is_claimed:
            return [*found, *(it for it in ENDS if it != "stop"), "crash", "split"]
        found += ["claim"] * state.is_offered
        found += ["rescue"] * ("failed" in state.subtasks)
        if state.stage == "waiting" and "ready" in state.subtasks:
            found += ["finish_subtasks", "fail_subtasks"]
        found += ["close_checks"] * (state.stage == "waiting" and state.has_check)
        if state.stage == "review":
            needs_agent = state.missing and "attested" in state.missing
            found += ["attest", "reject"] if needs_agent else ["approve", "object"]
        is_barred = self.here.tasks.barrier(id_bytes(self.task), stops.LANDING)
        if state.stage == "landing" and not is_barred:
            found += ["land", "hold", "correct", "feedback", *_RETURNS]
        return found + {"needs_answer": ["answer"], "failed": ["redrive"]}.get(state.stage, [])

    async def move(self, move):
        for machine in self.machines.values():
            machine.memory.tick(1_000)
        machine = self.here
        step = Step(move, frozenset(), self.delivered(machine))
        if own := getattr(self, f"_move_{move}", None):
            await own()
        elif move in _COMMANDS:
            operation, arguments = _COMMANDS[move]
            target = {"to" if operation == "tell" else "node": self.task}
            await machine.call(operation, **target, **arguments)
        elif move in ENDS:
            call = final_call(self.task, ENDS[move][1], folder=None, has_run=True)
            await machine.call(call.operation, JOB, **call.arguments)
        elif move in _RETURNS:
            await self._conflict(machine, step, _RETURNS[move])
        else:
            await getattr(self, f"_{move}")(machine, step)
        await reconcile(self.here)

    async def _move_claim(self):
        view = await self.here.call("claim", JOB, node=self.task)
        context = Context(self.here, is_running=True, session=JOB)
        has_failed = await worker_queue._fail_if_taken_too_often(context, view)
        if self.start.lands and not has_failed:
            await self.here.call("change_begin", JOB, node=self.task, target="main")

    async def _move_takeover(self):
        await self.meet()
        self.here, self.away = self.away, self.here
        with _cut_off(self.here):
            await self._move_claim()

    async def _move_crash(self):
        claim = self.here.history(self.task).state.holder
        context = Context(self.here, is_running=True, session=JOB)
        with patch.object(claim_reaper, "_context_of", return_value=context):
            await claim_reaper._end_orphaned(self.here, id_bytes(self.task), claim)

    async def _move_finish(self):
        work = {"node": self.task, "commit": self._commit()}
        if self.start.lands:
            await self.here.call("change_record", JOB, base=BASE, **work)
        await self.here.call("done", JOB, files=["file"], **work)

    async def _move_split(self):
        await self.here.call("create", JOB, title="Part", under=self.task)
        await self._move_finish()

    async def _move_finish_subtasks(self):
        for task in self._subtasks():
            # A subtask's own life, with the gates that it inherits, is that of any task.
            await self.here.call("done", node=task, override="Its own life is over")

    async def _move_fail_subtasks(self):
        for task in self._subtasks():
            await self.here.call("claim", "agent", node=task)
            await self.here.call("fail", "agent", node=task, final=True)

    async def _move_close_checks(self):
        """A reviewer takes the check of a delivery that a cancellation has discarded."""
        for check in self._subtasks(checks=True):
            await self.here.call("claim", "reviewer", node=check)
            await self.here.call("done", "reviewer", node=check)

    async def _move_rescue(self):
        for task, stage in self._subtasks().items():
            if stage == "failed":
                await self.here.call("redrive", node=task)

    async def _move_feedback(self):
        step = Step("feedback", frozenset(), self.delivered(self.here))
        await self._propose(self.here, step)
        await self._feedback(self.here, step)

    async def _move_plan(self):
        plan = '[{"title": "Part", "acceptance_criteria": "It works", "files": ["x"]}]'
        await self.here.call("done", JOB, node=self.task, subtasks=plan)

    async def _move_met(self):
        basis = judgement.basis_of(self.here.replica, id_bytes(self.task))
        await self.here.call("done", JOB, node=self.task, met=basis, result="It is met")


@define
class Graph:
    """*paths* has the moves that first led to each state, and *edges* where each move leads."""

    paths: dict = field(factory=dict)
    edges: dict = field(factory=dict)

    @property
    def moves(self):
        return {move for edges in self.edges.values() for move in edges}

    def endless_cycle(self, *movers):
        """Return the moves of a cycle that only these *movers* make; none if there is none."""
        following = {
            state: {after: move for move, after in edges.items() if mover(move) in movers}
            for state, edges in self.edges.items()
        }
        try:
            TopologicalSorter(following).prepare()
        except CycleError as error:
            states = error.args[1][::-1]
            return [following[state][after] for state, after in pairwise(states)]
        return []

    def dead_ends(self):
        """Return the paths to open states that cannot get done, or that wait for nobody."""
        may_get_done = {state for state in self.edges if state.stage == "done"}
        size = None
        while size != (size := len(may_get_done)):
            may_get_done |= {
                state
                for state, edges in self.edges.items()
                # A cancellation is a way out of anything, and so would prove nothing.
                if any(after in may_get_done for move, after in edges.items() if move != "cancel")
            }
        return [
            self.paths[state]
            for state, edges in self.edges.items()
            if state.stage not in _ENDED
            and not (
                state in may_get_done
                and (state.shows_need_of_person or By.MESH in map(mover, edges))
            )
        ]


async def explore(setting):
    """Make every move from every state."""
    graph, untried, todo = Graph(), {}, deque()

    def reach(life, path):
        if (state := life.state()) not in graph.paths:
            graph.edges[state], untried[state] = {}, life.moves(state)
            todo.append(state)
        graph.paths[state] = min(graph.paths.get(state, path), path, key=len)
        return state

    with _small_allowances():
        while not graph.paths or todo:
            if todo and not untried[todo[0]]:
                todo.popleft()
                continue
            life, path = Life(setting), graph.paths[todo[0]] if todo else ()
            await life.set_up()
            for move in path:
                await life.move(move)
            state = reach(life, path)
            assert state == todo[0], f"a state lacks something that decides a move: {path}"
            for _ in range(_MOVES_MAX):
                if not untried[state]:
                    break
                move = untried[state].pop()
                try:
                    await life.move(move)
                except Exception as error:
                    error.add_note(f"after {graph.paths[state]}: {move}")
                    raise
                after = reach(life, (*graph.paths[state], move))
                graph.edges[state][move] = after
                state = after
    return graph
