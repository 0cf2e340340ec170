"""
Invariants of task state under any mix of claims, results, failures and partitions.

`Courses` takes a snapshot of each task that a commit changed on a host, and each checker applies
one rule to it, using both the task's operations (*steps*) and the state replayed from them. The
`read your writes` checker verifies that a manually set status is visible immediately.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, evolve, field, frozen

from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_CLAIM, OP_RELEASE, OP_RESULT
from crdt.cells import REGISTER, RegisterCell, dot, dot_entry
from mesh.worknode import task_state as rules
from mesh.worknode.store import STATUS
from mesh.worknode.task_state import Step, TaskState
from simulations.checkers.checker import Checker
from simulations.checkers.promises import Promises
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from simulations.host import Host
    from simulations.world import World

#: A timestamp later than any real one.
_LAST_HLC: Final = 2**62


@frozen
class Sight:
    """One host's view of a task. Steps are identified by global ids, as in `cites`."""

    steps: Mapping[bytes, Step]
    cites: Mapping[bytes, frozenset[bytes]]
    authors: Mapping[bytes, NodeKey]
    status: str
    holder: bytes
    result: bytes
    alternates: frozenset[bytes]
    fates: frozenset[tuple[bytes, str]]

    def named(self, code: int) -> list[bytes]:
        return [name for name, step in self.steps.items() if step.code == code]

    def done(self) -> set[bytes]:
        """Return the successful results."""
        return {name for name in self.named(OP_RESULT) if rules.is_ok(self.steps[name])}

    def open(self) -> list[bytes]:
        """Return the claims that have neither a release nor a result."""
        ended = {(self.authors[n], self.steps[n].attempt) for n in self.named(OP_RESULT)}
        given = {
            (self.authors[n], cited) for n in self.named(OP_RELEASE) for cited in self.cites[n]
        }
        return [
            name
            for name in self.named(OP_CLAIM)
            if (self.authors[name], self.steps[name].attempt) not in ended
            and (self.authors[name], name) not in given
        ]


def look(host: Host, node: WorknodeId) -> Sight | None:
    """Return the host's view of a task, or None if it has no steps."""
    store = host.running.replica.store
    record = store.worknodes.get(node)
    if record is None or not record.steps:
        return None
    name, course = store.dot_id, store.course(node)

    def name_of(step: Step | None) -> bytes:
        return b"" if step is None else name(step.at)

    steps = {name(step.at): step for step in record.steps}
    return Sight(
        steps=steps,
        cites={
            at: frozenset(c if isinstance(c, bytes) else name(c) for c in step.cites)
            for at, step in steps.items()
        },
        authors={at: store.order(dot_entry(step.at))[0] for at, step in steps.items()},
        status=course.status,
        holder=name_of(course.holder),
        result=name_of(course.result),
        alternates=frozenset(map(name_of, course.alternates)),
        fates=frozenset((name(at), fate) for at, fate in course.fates.items()),
    )


Look = Callable[["Host", WorknodeId, Sight | None, Sight], None]


@define(eq=False)
class Courses(Watcher):
    """Notifies listeners of each task change on a host, with the previous view."""

    world: World
    listeners: list[Look] = field(factory=list)
    sights: dict[int, dict[WorknodeId, Sight]] = field(factory=dict)
    _changed: dict[int, set[WorknodeId]] = field(factory=dict)

    @classmethod
    def of(cls, world: World) -> Courses:
        """Return the world's single instance."""
        for watcher in world.watch.watchers:
            if isinstance(watcher, cls):
                return watcher
        made = cls(world)
        world.watch.add(made)
        return made

    def started(self, host: Host) -> None:
        if self.world.beat_ms:  # Without heartbeats, there are no claims.
            store = host.running.replica.store
            self.sights[host.number] = {}
            self._changed[host.number] = store.follow()
            self._changed[host.number].update(store.worknodes)

    def committed(self, host: Host, effects: Sequence[Effect]) -> None:
        changed = self._changed.get(host.number)
        if not changed or not host.is_honest:
            return
        sights = self.sights[host.number]
        for node in sorted(changed):
            now, before = look(host, node), sights.get(node)
            if now is not None and now != before:
                sights[node] = now
                for listener in self.listeners:
                    listener(host, node, before, now)
        changed.clear()


@define(eq=False)
class _OfTasks(Checker):
    """An invariant of a host's view of a task."""

    def __attrs_post_init__(self) -> None:
        Courses.of(self.world).listeners.append(self.look)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        raise NotImplementedError


@define(eq=False)
class OneCourse(_OfTasks):
    """Equal steps give equal state; a task with only manual statuses matches its register."""

    NAME: ClassVar[str] = "one course"

    _seen: dict[tuple[WorknodeId, frozenset[bytes]], Sight] = field(factory=dict)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        found = (now.status, now.holder, now.result, now.alternates, now.fates)
        other = self._seen.setdefault((node, frozenset(now.steps)), now)
        same = (other.status, other.holder, other.result, other.alternates, other.fates)
        what = f"{node.hex()[:8]} is {found[:2]}, but the same steps elsewhere give {same[:2]}"
        self.demand(host, what, that=found == same)
        if all(rules.is_word(step) for step in now.steps.values()):
            cell = host.running.replica.store.cell(node, (*STATUS, REGISTER))
            shown = cell.value if isinstance(cell, RegisterCell) else None
            what = f"{node.hex()[:8]} is {now.status}, and its register says {shown!r}"
            self.demand(host, what, that=now.status == (shown or "pending"))


@define(eq=False)
class Reopened(_OfTasks):
    """A completed task is reopened only by a write that cites a result."""

    NAME: ClassVar[str] = "reopened knowingly"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        # Steps can disappear after a fork or a revocation.
        if before is None or not before.result or not before.steps.keys() <= now.steps.keys():
            return
        fresh, done = now.steps.keys() - before.steps.keys(), now.done()
        knew = any(rules.is_word(now.steps[name]) and now.cites[name] & done for name in fresh)
        what = f"{node.hex()[:8]} was completed, and is {now.status} without a reopening"
        self.demand(host, what, that=bool(now.result) or knew)


@define(eq=False)
class NewWork(_OfTasks):
    """Work claimed before a reopening does not complete the task afterwards."""

    NAME: ClassVar[str] = "new work"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        if not now.result:
            return
        store = host.running.replica.store
        course, result = store.course(node), now.steps[now.result]
        claim = course.claims[now.authors[now.result], result.attempt]
        reopened = [now.steps[name] for name, fate in now.fates if fate == rules.REOPENED]
        is_new = all(
            rules.place(word, store.order) < rules.place(claim, store.order) for word in reopened
        )
        self.demand(host, f"old work completes {node.hex()[:8]} again", that=is_new)


@define(eq=False)
class ResultsKept(_OfTasks):
    """Every result from a claimant either wins or is kept as an alternate."""

    NAME: ClassVar[str] = "results kept"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        refused = {name for name, fate in now.fates if fate == rules.REFUSED}
        kept = now.alternates | {now.result} - {b""}
        self.demand(
            host, f"a result of {node.hex()[:8]} is lost", that=kept == now.done() - refused
        )


@define(eq=False)
class Claimable(_OfTasks):
    """A task that has not ended can be claimed, whether or not it is held."""

    NAME: ClassVar[str] = "claimable"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        course = host.running.replica.store.course(node)
        if course.is_ended:
            return
        # Attribute it to the first entry; the author does not matter.
        claim = Step(_LAST_HLC, dot(1, 0), OP_CLAIM, b"", course.top + 1, 0, ())
        trial: TaskState = evolve(
            course, claims=dict(course.claims), fates=dict(course.fates), alternates=[]
        )
        trial.take(claim)
        self.demand(host, f"cannot claim {node.hex()[:8]}", that=trial.holder is claim)


@define(eq=False)
class Tokens(_OfTasks):
    """The holder's claim has a greater fencing token than every other claim."""

    NAME: ClassVar[str] = "tokens"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        store = host.running.replica.store
        course = store.course(node)
        if course.holder is None:
            return
        held = rules.token_of(course.holder, store.order)
        others = [
            rules.token_of(claim, store.order)
            for claim in course.claims.values()
            if claim is not course.holder
        ]
        what = f"the holder of {node.hex()[:8]} does not have the single greatest token"
        self.demand(host, what, that=held > max(others, default=""))


@define(eq=False)
class ToldToStop(_OfTasks):
    """A claim that its own node saw end never revives; at rest only the holder works."""

    NAME: ClassVar[str] = "told to stop"

    #: By host: its own claims that had ended after some commit.
    _over: dict[int, set[bytes]] = field(factory=dict)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        if host.running.replica.writer.blocked:
            return  # Its log is still being recovered.
        over = self._over.setdefault(host.number, set())
        what = f"a lost claim on {node.hex()[:8]} became valid again"
        self.demand(host, what, that=now.holder not in over)
        own = (n for n in now.named(OP_CLAIM) if now.authors[n] == host.signer.public)
        over.update(name for name in own if name != now.holder)

    def set_back(self, host: Host, *, is_less: bool = True) -> None:
        # What it reported to its agents may have been lost with its disk.
        self._over.pop(host.number, None)

    def quiesced(self) -> None:
        copies = Promises.of(self.world).copies
        writing = {
            host.signer.public
            for host in self.world.honest
            if not host.running.replica.writer.bar() and host.number not in copies
        }
        for host in self.world.honest:
            for node, sight in Courses.of(self.world).sights.get(host.number, {}).items():
                at_work = [name for name in sight.open() if sight.authors[name] in writing]
                what = f"{len(at_work)} agents work on {node.hex()[:8]}, expected one"
                self.demand(host, what, that={*at_work} <= {sight.holder})


CLASSES: Final = (OneCourse, Reopened, NewWork, ResultsKept, Claimable, Tokens, ToldToStop)
