"""
What must hold of the courses of tasks, whoever claims, works, fails, is cut off or comes back.

`Courses` looks once at each task that a commit has changed on a host; each checker here is one rule
about what it then sees. They go by the steps themselves and by what the replay made of them. That a
status that was set by hand shows at once is for `read your writes`, as for any other field.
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
from mesh.worknode.task_state import Course, Step
from simulations.checkers.checker import Checker
from simulations.checkers.promises import Promises
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from simulations.host import Host
    from simulations.world import World

#: A stamp later than any.
_LAST_HLC: Final = 2**62


@frozen
class Sight:
    """What one host makes of a task; steps go by their names everywhere, as in `cites`."""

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
        """The results that say that the work was done."""
        return {name for name in self.named(OP_RESULT) if rules.is_ok(self.steps[name])}

    def open(self) -> list[bytes]:
        """Claims that their authors have neither given back nor reported on."""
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
    """None while nobody has said anything of its course."""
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
    """Tells its listeners what has become of a task on a host, and what it was before."""

    world: World
    listeners: list[Look] = field(factory=list)
    sights: dict[int, dict[WorknodeId, Sight]] = field(factory=dict)
    _changed: dict[int, set[WorknodeId]] = field(factory=dict)

    @classmethod
    def of(cls, world: World) -> Courses:
        """The one of a world."""
        for watcher in world.watch.watchers:
            if isinstance(watcher, cls):
                return watcher
        made = cls(world)
        world.watch.add(made)
        return made

    def started(self, host: Host) -> None:
        if self.world.beat_ms:  # Else nobody claims anything.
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
    """A rule about what a host sees of a task."""

    def __attrs_post_init__(self) -> None:
        Courses.of(self.world).listeners.append(self.look)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        raise NotImplementedError


@define(eq=False)
class OneCourse(_OfTasks):
    """Equal steps, equal course; and words alone show what their register does."""

    NAME: ClassVar[str] = "one course"

    _seen: dict[tuple[WorknodeId, frozenset[bytes]], Sight] = field(factory=dict)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        found = (now.status, now.holder, now.result, now.alternates, now.fates)
        other = self._seen.setdefault((node, frozenset(now.steps)), now)
        same = (other.status, other.holder, other.result, other.alternates, other.fates)
        what = f"{node.hex()[:8]} is {found[:2]}, elsewhere by the same steps {same[:2]}"
        self.demand(host, what, that=found == same)
        if all(rules.is_word(step) for step in now.steps.values()):
            cell = host.running.replica.store.cell(node, (*STATUS, REGISTER))
            shown = cell.value if isinstance(cell, RegisterCell) else None
            what = f"{node.hex()[:8]} is {now.status}, and its register says {shown!r}"
            self.demand(host, what, that=now.status == (shown or "pending"))


@define(eq=False)
class Reopened(_OfTasks):
    """What was completed is opened again only by somebody who names a result."""

    NAME: ClassVar[str] = "reopened knowingly"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        # Steps may be gone with a forked log, or with a grant.
        if before is None or not before.result or not before.steps.keys() <= now.steps.keys():
            return
        fresh, done = now.steps.keys() - before.steps.keys(), now.done()
        knew = any(rules.is_word(now.steps[name]) and now.cites[name] & done for name in fresh)
        what = f"{node.hex()[:8]} was completed, and is {now.status} by nobody's word"
        self.demand(host, what, that=bool(now.result) or knew)


@define(eq=False)
class NewWork(_OfTasks):
    """Work that was claimed before a reopening does not complete the task after it."""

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
    """Each result of somebody who had claimed the task stands, or is an alternate."""

    NAME: ClassVar[str] = "results kept"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        refused = {name for name, fate in now.fates if fate == rules.REFUSED}
        kept = now.alternates | {now.result} - {b""}
        self.demand(
            host, f"a result of {node.hex()[:8]} is lost", that=kept == now.done() - refused
        )


@define(eq=False)
class Claimable(_OfTasks):
    """Whoever sees a task that has not ended can take it, held or not."""

    NAME: ClassVar[str] = "claimable"

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        course = host.running.replica.store.course(node)
        if course.is_ended:
            return
        # By the first entry, whose author is as good as any.
        claim = Step(_LAST_HLC, dot(1, 0), OP_CLAIM, b"", course.top + 1, 0, ())
        trial: Course = evolve(
            course, claims=dict(course.claims), fates=dict(course.fates), alternates=[]
        )
        trial.take(claim)
        self.demand(host, f"nobody can take {node.hex()[:8]}", that=trial.holder is claim)


@define(eq=False)
class Tokens(_OfTasks):
    """Of all claims on a task the holder's has the greatest token, and no other has the same."""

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
        what = f"a resource would refuse the holder of {node.hex()[:8]}, or let in two"
        self.demand(host, what, that=held > max(others, default=""))


@define(eq=False)
class ToldToStop(_OfTasks):
    """Whose claim was over at his own node never holds again; at rest only the holder works."""

    NAME: ClassVar[str] = "told to stop"

    #: By host: its own claims that did not hold after some commit.
    _over: dict[int, set[bytes]] = field(factory=dict)

    def look(self, host: Host, node: WorknodeId, before: Sight | None, now: Sight) -> None:
        if host.running.replica.writer.blocked:
            return  # Its log is coming back, step by step.
        over = self._over.setdefault(host.number, set())
        what = f"who was told to stop holds {node.hex()[:8]} again"
        self.demand(host, what, that=now.holder not in over)
        own = (n for n in now.named(OP_CLAIM) if now.authors[n] == host.signer.public)
        over.update(name for name in own if name != now.holder)

    def set_back(self, host: Host, *, is_less: bool = True) -> None:
        # What it had told its agents may be gone with its disk.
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
                what = f"{len(at_work)} work on {node.hex()[:8]}, which one may hold"
                self.demand(host, what, that={*at_work} <= {sight.holder})


CLASSES: Final = (OneCourse, Reopened, NewWork, ResultsKept, Claimable, Tokens, ToldToStop)
