"""
The features that have a twin, each with the table of what it may change.

To add one, derive a class from `Feature`, override the methods in which its work differs, and list
it in `FEATURES`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from decimal import Decimal
from functools import partial, wraps
from itertools import count
from typing import Any, NamedTuple
from unittest.mock import patch

import mesh
from capability import ops
from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER
from mesh.api.embedded import Node
from mesh.api.sdk.app.invocations import invocations_of
from mesh.api.sdk.runs.serving import Dispatcher
from mesh.features.budgets.spending import is_hard
from mesh.replica.state.eviction import prepare_snapshot
from mesh.replica.write.plan import Planner
from mesh.testing import Cluster
from mesh.worknode.backlog.locks import LOCK
from mesh.worknode.items.declared import handler_of
from mesh.worknode.resumption.parts import has_ever_restarted
from mesh.worknode.resumption.steps import STEPS
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.swarms.hosts import majority_of
from mesh.worknode.swarms.inputs import INPUT_DETAILS
from mesh.worknode.swarms.tenants import tenant_of
from mesh.worknode.syntax.text import id_bytes

NODE = "a"
#: The plain twin sleeps for this long between two rounds of its work.
PAUSE_S = 20


class MayDiffer(NamedTuple):
    """
    A difference that a feature is about.

    Attributes:
        reason: What differs, in a sentence.
        places: Patterns, separated by spaces, for an operation and the keys of its answer, as in
            `show.attempts.*`. For a writing operation, the keys are those of `effects.Effect`.
        is_about_effects: Whether only writing operations show it. Any other row must be needed by
            a reading one.
    """

    reason: str
    places: str
    is_about_effects: bool = False


class Feature:
    """The plain twin: it does the work without any feature."""

    name = "plain"
    may_differ: tuple[MayDiffer, ...] = ()
    #: The stage in which `make test-full` tries the writing operations. `make slow` tries all.
    stage = "ready"
    founder = NODE

    def in_force(self) -> AbstractContextManager[object]:
        """Return what holds for the whole life of the twin's mesh."""
        return nullcontext()

    def open_service(self, cluster: Cluster) -> str:
        """Create the item below which all work lies, and bring `NODE` into the mesh."""
        with cluster.connect(self.founder) as m:
            return str(m.create("Service", kind="swarm").id)

    def prepare(self, m: Any, swarm: str) -> None:
        """Set up the swarm, before it has tasks."""

    def create(self, m: Any, title: str, **options: Any) -> str:
        return str(m.create(title, **options).id)

    def serve(self, m: Any, handler: Callable[[Any], object], **options: Any) -> None:
        m.serve(handler, **options)

    def step(self, task: Any, name: str, function: Callable[[], object]) -> None:
        task.step(name, function)

    def within_step(self, task: Any) -> None:
        """Act in the function of each round's step."""

    def progress_of(self, task: Any) -> tuple[str, int]:
        """Return the task's input, and the round with which this run begins."""
        return task.input, 0

    def end_run(self, task: Any, text: str, next_round: int) -> None:
        """End the run between two rounds, so that all twins have equally many runs."""
        task.sleep(PAUSE_S, name=f"before round {next_round}")

    async def before_call(self, node: Node) -> None:
        """Act on the node before each operation that is compared."""

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        """Whether a done task shows the feature. Otherwise the twins would agree for no reason."""
        return True


class Restart(Feature):
    name = "restart"
    may_differ = (
        MayDiffer(
            "The input, steps and attempts are those of one part",
            "show.input_preview show.step_count show.steps.* show.attempts.* *.attempt "
            "steps_load.* loop_outlook.is_first_failure",
        ),
        MayDiffer("The key `part` says which part is meant", "show.part.* logs.part task_log.part"),
        MayDiffer(
            "The address stays `pending` while its part runs or asks",
            "*.status report.by_status.* status_counts.*",
        ),
        MayDiffer(
            "Setting the address to `pending` ends no wait of its part",
            "update.at_once.stage update.later.questions.* edit.at_once.stage "
            "edit.later.questions.* reopen.at_once.stage reopen.later.questions.* "
            "app_adopt.*.stage",
            is_about_effects=True,
        ),
        MayDiffer(
            "A fresh start of a failed task repeats only its part",
            "redrive.paid reopen.paid",
            is_about_effects=True,
        ),
        MayDiffer(
            "What a run writes is stored on its part",
            "history.* audit.entries.* log.* show.work_log.* *.fields.comments.* "
            "*.fields.not_before",
        ),
        MayDiffer(
            "The parts are items of the tree",
            "*.children export.count sql.rows metrics.mesh_worknodes loop_take.*",
        ),
        MayDiffer(
            "An explanation has a line for the address and one for its part", "why.* ready.*"
        ),
        MayDiffer(
            "The address is claimed once more, to take the result",
            "events.task.claimed.* events.task.released.*",
        ),
        MayDiffer("A restart is a call of its own", "metrics.*steps_restart*"),
        MayDiffer(
            "A cluster's verdict names the part",
            "verdict.calls.task verdict.runs.task verdict.waited.*asking*",
        ),
        MayDiffer(
            "Only Python loops run a part", "brief.* pull_request_brief.* claim.* renew.claim*"
        ),
    )

    def progress_of(self, task: Any) -> tuple[str, int]:
        return (task.input, 0) if isinstance(task.input, str) else tuple(task.input)

    def end_run(self, task: Any, text: str, next_round: int) -> None:
        task.restart([text, next_round])

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return has_ever_restarted(store, task)


class Eviction(Feature):
    """Finished tasks have left memory. Users cannot tell, so nothing may differ."""

    name = "eviction"
    stage = "done"

    async def before_call(self, node: Node) -> None:
        await node.settled()
        for _ in prepare_snapshot(node.replica.entry_store):
            pass

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return task in store.worknodes.finished


class WithEcho(Feature):
    """A status write follows each claim, release and result, as in the logs up to 0.12.0."""

    name = "with_echo"
    may_differ = (MayDiffer("The log has more writes", "audit.entries.did.* history.*"),)
    stage = "done"

    def in_force(self) -> AbstractContextManager[object]:
        plain = Planner.operations

        def operations(planner: Planner, write, drafted, group):
            for op in plain(planner, write, drafted, group):
                yield op
                if op.code in ops.TASK_OPS:
                    status = ops.Register(*STATUS, planner.store.task_state(op.node).status)
                    yield ops.Op(ops.OP_REGISTER, 0, op.node, ((0, len(group.ops) - 1),), status)

        return patch.object(Planner, "operations", operations)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return store.register(task, *STATUS) is not None


class Streams(Feature):
    name = "streams"
    may_differ = (
        MayDiffer("The stream has items", "task_output.*"),
        MayDiffer(
            "A step's record has a mark of about 25 bytes",
            "steps_load.outside_marks history.value.marks audit.entries.did.value.marks",
        ),
    )

    def step(self, task: Any, name: str, function: Callable[[], object]) -> None:
        super().step(task, name, function)
        task.emit({"after": name})

    def within_step(self, task: Any) -> None:
        task.emit("A token")

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "marks" in repr(store.cell(task, STEPS))


class Linger(Feature):
    """The scenes are read long after a `receive` has stopped lingering, so little may differ."""

    name = "linger"
    may_differ = (MayDiffer("A lingering run makes calls of its own", "metrics.*steps_linger*"),)
    stage = "receiving"

    def serve(self, m: Any, handler: Callable[[Any], object], **options: Any) -> None:
        super().serve(m, handler, linger="5s", **options)


class Tenants(Feature):
    """The work is in a tenant, where the plain twin has it in an ordinary swarm."""

    name = "tenants"
    may_differ = (
        MayDiffer("The key `tenant` names the tenant", "*.tenant report.tenant.*"),
        MayDiffer(
            "Tasks of equal priority start in the order of their creation",
            "audit.entries.* history.value.fork history.value.run steps_load.fork",
        ),
        MayDiffer("A loop counts failures for the tenant", "loop_outlook.group.*"),
        MayDiffer("The swarm above has the setting", 'metrics.*name="update"*'),
    )

    def prepare(self, m: Any, swarm: str) -> None:
        m.set_tenants(m.ask("show", node=swarm)["parent"], running=1_000)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return tenant_of(store, task) is not None


class Locks(Feature):
    """Each task has a lock of its own, so that none waits."""

    name = "locks"
    may_differ = (
        MayDiffer("The key `lock` names the lock", "*.lock"),
        MayDiffer("The task has one more field", "audit.entries.did.* history.*"),
    )

    def __init__(self) -> None:
        self._numbers = count()

    def create(self, m: Any, title: str, **options: Any) -> str:
        return super().create(m, title, lock=f"order {next(self._numbers)}", **options)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return store.cell(task, (NS_PLAIN, LOCK, REGISTER)) is not None


class Declared(Feature):
    """The tasks are those of an app's handler. All else is as in the plain twin."""

    name = "declared"
    may_differ = (
        MayDiffer(
            "The key `handler` names the handler",
            "*.handler report.handlers.* metrics.mesh_handler_*",
        ),
        MayDiffer("The task and its worker have the handler's skill", "*.skills"),
        MayDiffer("The task has more fields", "audit.entries.* history.* steps_load.fork"),
        MayDiffer("A loop counts failures for the handler", "loop_outlook.*"),
        MayDiffer(
            "A traceback has the app's frame",
            "logs.text logs.place task_log.text task_log.place task_log.entries.text",
        ),
        MayDiffer("A session opens the app once", "metrics.*app_open*"),
    )

    def __init__(self) -> None:
        self._work = mesh.Handler[str, str](mesh.App("Service"), "work")

    def create(self, m: Any, title: str, **options: Any) -> str:
        # A handler makes its tasks' titles from their inputs, and the twins are matched by title.
        with patch("mesh.api.sdk.app.submissions.title_of", return_value=title):
            return str(self._work.submit(m, options.pop("input"), **options))

    def declared(self, handler: Callable[[Any], object]) -> Callable[[Any, Any], object]:
        return lambda task, _: handler(task)

    def serve(self, m: Any, handler: Callable[[Any], object], **options: Any) -> None:
        """Serve the plain tasks of the twin's batch too, which an app's loop would leave."""
        work = mesh.App("Service").handler(name="work")(self.declared(handler))
        declared = invocations_of(work)["work"]
        dispatcher = Dispatcher(lambda view: declared if "handler" in view else handler)
        super().serve(m, dispatcher, skills=["handler:work"], **options)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return handler_of(store, task) == "work"


class Word(str):
    """Only a value's details tell it from a `str`."""

    __slots__ = ()


class Typed(Declared):
    """Each input and result, and each step's arguments, have details."""

    name = "typed"
    may_differ = (
        *Declared.may_differ,
        MayDiffer(
            "The details are stored", "values_input steps_load.details.* export.*input_details*"
        ),
        MayDiffer("Each step has a further argument", "steps_load.arguments.*"),
    )

    def __init__(self) -> None:
        self._work = mesh.Handler[str | Word, str | Word](mesh.App("Service"), "work")

    def create(self, m: Any, title: str, **options: Any) -> str:
        return super().create(m, title, **options | {"input": Word(options["input"])})

    def declared(self, handler: Callable[[Any], object]) -> Callable[[Any, Any], object]:
        def work(task: Any, given: str | Word) -> str | Word:
            assert type(given) is Word
            return Word(handler(task))

        return work

    def step(self, task: Any, name: str, function: Callable[[], object]) -> None:
        assert isinstance(function, partial)

        @wraps(function.func)
        def call(*arguments: Any, rate: Decimal) -> object:
            return function.func(*arguments)

        task.step(name, call, *function.args, rate=Decimal("9.50"), returns=Any)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "Word" in str(store.value(task, NS_PLAIN, INPUT_DETAILS))


class Patches(Feature):
    name = "patches"
    may_differ = (
        MayDiffer(
            "A run that gets an answer stores it as a note",
            "history.* audit.entries.* steps_load.*",
        ),
    )

    def step(self, task: Any, name: str, function: Callable[[], object]) -> None:
        assert task.patched("steps")
        super().step(task, name, function)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "patched" in repr(store.cell(task, STEPS))


class Versions(Feature):
    name = "versions"
    may_differ = (
        MayDiffer("An attempt has the key `worker_version`", "*.attempts.worker_version"),
        MayDiffer(
            "A claim's entry has the version",
            "audit.entries.* history.value.run history.value.fork steps_load.fork",
        ),
        MayDiffer(
            "A worker has its version",
            "worker_list.version swarm_summary.workers.version metrics.mesh_workers*",
        ),
    )
    stage = "failed"

    def serve(self, m: Any, handler: Callable[[Any], object], **options: Any) -> None:
        with patch.dict(os.environ, MESH_WORKER_VERSION="2.0"):
            super().serve(m, handler, **options)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "'2.0'" in repr(store.worknodes[task].cells)


class Repairs(Feature):
    """Each task is cancelled and resumed as its first pause begins, which so begins again."""

    name = "repairs"
    may_differ = (
        MayDiffer(
            "A wait that begins again takes one more run",
            "*.attempt *.attempts.* *.runs verdict.runs.* metrics.mesh_run_seconds_* "
            "events.task.claimed.* events.task.released.*",
        ),
        MayDiffer(
            "The repair and the copied steps are on record",
            "log.* history.* audit.entries.* steps_load.* metrics.*redrive*",
        ),
        MayDiffer("A question's key names the repair that it follows", "*.fields.comments.step"),
    )
    stage = "failed"

    def prepare(self, m: Any, swarm: str) -> None:
        self._m = m
        self._resumed: set[str] = set()

    def end_run(self, task: Any, text: str, next_round: int) -> None:
        try:
            super().end_run(task, text, next_round)
        finally:
            # A map would take the cancellation for its outcome.
            if task.id not in self._resumed and task.title.startswith("Order"):
                self._resumed.add(task.id)
                self._m.cancel(task.id)
                self._m.redrive(task.id, resume=True)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "original" in repr(store.cell(task, STEPS))


class Majority(Feature):
    """The swarm's one host is the twin's node."""

    name = "majority"
    may_differ = (
        MayDiffer(
            "The swarm has the setting",
            '*.fields.when_apart show.majority.* audit.entries.* history.* metrics.*name="update"*',
        ),
        MayDiffer(
            "The node reports on its majority",
            "health.* metrics.mesh_swarm_majority* metrics.mesh_swarm_hosts_missing*",
        ),
    )

    def prepare(self, m: Any, swarm: str) -> None:
        self._swarm = id_bytes(swarm)
        m.set_majority(swarm, [NODE])

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return majority_of(store, self._swarm) is not None


class Once(Feature):
    """Each step runs at most once."""

    name = "once"
    may_differ = (
        MayDiffer(
            "Each call is on record", "audit.entries.* history.* metrics.*steps_once* redact.*"
        ),
        MayDiffer(
            "After a fresh start, the task asks before a second call",
            "reopen.later.* reopen.paid redrive.later.* redrive.paid update.later.* update.paid "
            "edit.later.* edit.paid",
            is_about_effects=True,
        ),
    )

    def step(self, task: Any, name: str, function: Callable[[], object]) -> None:
        assert isinstance(function, partial)

        @mesh.step(once=True)
        @wraps(function.func)
        def call(*arguments: Any) -> object:
            return function.func(*arguments)

        task.step(name, call, *function.args)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return any(name.startswith("_once_") for _, name, _ in store.worknodes[task].cells)


class Lenient(Feature):
    """Each default of `serve` that guards the steps is off. A sound handler cannot tell."""

    name = "lenient"
    may_differ = (
        MayDiffer(
            "The first step's record has no mark of strictness",
            "steps_load.is_strict history.value.strict audit.entries.did.value.strict",
        ),
    )
    stage = "failed"

    def serve(self, m: Any, handler: Callable[[Any], object], **options: Any) -> None:
        super().serve(m, handler, replay=False, grace=0, **options)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return "strict" not in repr(store.cell(task, STEPS))


class Budget(Feature):
    """The swarm has a budget with the default options, which its work does not reach."""

    name = "budget"
    may_differ = (
        MayDiffer("The swarm has the budget", "budget_show.* history.*"),
        MayDiffer("Usage is logged at once, in entries of its own", "audit.entries.*"),
    )

    def prepare(self, m: Any, swarm: str) -> None:
        m.set_budget(swarm, cost=1_000)

    def has_touched(self, store: Store, task: WorknodeId) -> bool:
        return is_hard(store, task)


PLAIN = Feature()
FEATURES = (
    Restart(),
    Eviction(),
    WithEcho(),
    Streams(),
    Linger(),
    Tenants(),
    Locks(),
    Patches(),
    Versions(),
    Repairs(),
    Declared(),
    Typed(),
    Majority(),
    Once(),
    Lenient(),
    Budget(),
)
