"""
Counterparts: tasks that the mesh has derived for the same work, as around a fresh start.

A fresh start gives a task new children, and a new hook. Each keeps its own call tickets, since
shared ones would make siblings collide, and a refund with its charge. But a `once` step also reads
the tickets of its task's counterparts. That holds both ways, since an earlier child may still be
running, or be redriven.

The children that one task or part has made in one era are a *brood*. Its *rivals* are the broods
that another start has made: of the same task, or of a counterpart of that task. Successive parts
belong to one start, so a monthly loop has no rivals.

- In each rival brood, a child's counterparts are those with its handler and input. If there is
  none, they are those with its handler whose inputs its own brood lacks.
- Two runs of one start may pass different inputs at one place, after a crash or in a split. Each
  list of inputs at a place is a *making*. The children of that place which no making had together
  are *contested*. A contested child and a sibling with its handler are *alternatives*, unless a
  making had both: a loop may have changed its order. Alternatives are counterparts, and each stands
  for the other in a rival brood.
- A hook's counterparts are the other hooks that have begun for its task, or for a counterpart of
  that task.

Every child names its maker, by which it finds its brood. After a fresh start it also gets a link to
the maker, so that a pruning keeps all counterparts together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import combinations
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.step_keys import is_derived_key
from mesh.worknode.items.declared import begun_hooks, handler_of, task_of_hook
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.resumption.made_tasks import (
    Making,
    has_changed_making,
    known_maker,
    linked_maker,
    made_by_era,
)
from mesh.worknode.resumption.parts import address_of, part_of, place_of
from mesh.worknode.resumption.steps import fresh_start_hlc, line_in
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.inputs import start_of_details
from mesh.worknode.tickets import once

#: The tasks that are remembered. A guess: several of the largest maps.
_REMEMBERED_MAX: Final = 100_000
#: The makers without a link that are followed, since tasks may submit each other for ever. A guess.
_UNLINKED_MAX: Final = 16


class _Work(NamedTuple):
    handler: str
    #: The digest with which a derived key ends.
    input: str
    details: str


@frozen
class _Facts:
    """What is read of each possible counterpart, whose record may be on disk."""

    handler: str
    #: Those of its input.
    details: str
    is_linked: bool
    ticket_logs: frozenset[str]
    hooks: list[WorknodeId]


@frozen(eq=False)
class _Brood:
    """*start* is the maker's address, and the era of the children of that address's own run."""

    maker: WorknodeId
    start: tuple[WorknodeId, str]
    makings: dict[WorknodeId, set[Making]]
    contested: list[WorknodeId]
    works: dict[WorknodeId, _Work] = field(factory=dict)
    children: dict[_Work, list[WorknodeId]] = field(factory=dict)

    def is_rival_of(self, other: _Brood) -> bool:
        return self is not other and (self.maker == other.maker or self.start != other.start)

    def alternatives(self, children: Collection[WorknodeId]) -> list[WorknodeId]:
        """Return those of *children*, which have one handler. For several, there may be more."""
        if not (children and self.contested):
            return []
        handlers = {self.works[it].handler for it in children}
        shared = set.intersection(*(self.makings[it] for it in children))
        siblings = self.contested if set(children).isdisjoint(self.contested) else self.works
        return [
            it
            for it in siblings
            if it in self.works and self.works[it].handler in handlers
            if shared.isdisjoint(self.makings[it])
        ]


def _contested(makings: dict[WorknodeId, set[Making]]) -> list[WorknodeId]:
    places: dict[str, dict[frozenset[Making], list[WorknodeId]]] = {}
    for child, its_makings in makings.items():
        for place in {it.place for it in its_makings}:
            places.setdefault(place, {}).setdefault(frozenset(its_makings), []).append(child)
    found: set[WorknodeId] = set()
    for groups in places.values():
        for one, other in combinations(groups, 2):
            if one.isdisjoint(other):
                found.update(groups[one], groups[other])
    return sorted(found)


def derivation(store: Store, address: WorknodeId) -> list[WorknodeId]:
    """Return *address*, the task whose hook or child it is, and so on."""
    found = {address: None}
    while True:
        maker_of = known_maker if len(found) <= _UNLINKED_MAX else linked_maker
        if (source := task_of_hook(store, address) or maker_of(store, address)) is None:
            break
        address = address_of(store, source)
        if address in found:
            break
        found[address] = None
    return list(found)


def derived_tasks(store: Store, task: WorknodeId) -> Iterator[WorknodeId]:
    """Yield what a fresh start of *task* replaces: its parts, children and hooks of all eras."""
    yield from (item for item in store.tree.family(task) if part_of(store, item) is not None)
    for made in made_by_era(store.worknodes[task]).values():
        yield from (child for child in made if is_derived_key(_key_of(store, child)))
    yield from begun_hooks(store, task)


def _key_of(store: Store, task: WorknodeId) -> str:
    origin = store.origins.get(task)
    return origin.key.decode(errors="replace") if origin else ""


@define(eq=False)
class Counterparts:
    """Finds counterparts, and remembers each maker's broods until they change."""

    _facts: dict[WorknodeId, _Facts] = field(factory=dict)
    _broods: dict[WorknodeId, list[_Brood]] = field(factory=dict)
    _has_changed_making: dict[WorknodeId, bool] = field(factory=dict)
    _feed: ChangeFeed | None = None

    def of(self, replica: Readable, address: WorknodeId) -> list[WorknodeId]:
        """
        Return a task's counterparts, those with its own input first.

        Cost: O(the task's makers) if each has run only once; otherwise O(their children).
        """
        store = replica.store
        found: list[WorknodeId] = []
        for task in reversed(derivation(store, address)[:-1]):
            if (ended := task_of_hook(store, task)) is None:
                found = self._of_child(replica, task, found)
            else:
                others = (self._facts_of(store, it).hooks for it in found)
                hooks = set(begun_hooks(store, ended)).union(*others)
                found = sorted(hooks - {task})
        return found

    def with_tickets(self, replica: Readable, address: WorknodeId, step: str) -> list[WorknodeId]:
        """Like `of`, but without most of those that have no valid ticket of *step*."""
        store = replica.store
        log = once.log_name(step)
        found = self.of(replica, address)
        if found:
            self._follow(store)
        return [it for it in found if log in self._facts_of(store, it).ticket_logs]

    def missing_links(self, replica: Readable, maker: WorknodeId) -> dict[WorknodeId, WorknodeId]:
        """Return the maker of each child of *maker* or of its rivals that still needs its link."""
        store = replica.store
        place = place_of(store, maker)
        others = self.of(replica, place.address)
        if not (others or place.era or fresh_start_hlc(store, maker)):
            return {}
        self._follow(store)
        own = self._broods_of(replica, maker)
        return {
            child: brood.maker
            for brood in self._broods_below(replica, [place.address, *others])
            if brood.maker == maker or any(map(brood.is_rival_of, own))
            for child in brood.works
            if not self._facts_of(store, child).is_linked
        }

    def forget_changed(self, store: Store) -> None:
        """Call this now and then, or the changes since the last use would pile up."""
        if self._feed is not None:
            self._follow(store)

    def _follow(self, store: Store) -> None:
        self._feed = self._feed or ChangeFeed()
        caches = self._facts, self._broods, self._has_changed_making
        is_stale = self._feed.attach(store) or sum(len(it) for it in caches) > _REMEMBERED_MAX
        for cache in caches:
            if is_stale:
                cache.clear()
            for item in self._feed.changed:
                cache.pop(item, None)
        self._feed.changed.clear()

    def _of_child(
        self, replica: Readable, child: WorknodeId, of_maker: list[WorknodeId]
    ) -> list[WorknodeId]:
        store = replica.store
        maker = known_maker(store, child)
        assert maker is not None
        starts = (fresh_start_hlc(store, it) for it in {maker, address_of(store, maker)})
        if not (of_maker or any(starts) or self._may_be_contested(store, maker)):
            return []
        self._follow(store)
        own = next((it for it in self._broods_of(replica, maker) if child in it.works), None)
        if own is None:
            return []
        handler = own.works[child].handler
        same: list[WorknodeId] = []
        changed = own.alternatives([child])
        works = dict.fromkeys(own.works[it] for it in (child, *changed))
        broods = self._broods_below(replica, [address_of(store, maker), *of_maker])
        for rival in filter(own.is_rival_of, broods):
            equal = [it for work in works for it in rival.children.get(work, ())]
            same += equal
            changed += rival.alternatives(equal)
            if not all(work in rival.children for work in works):
                changed += (
                    task
                    for task, other in rival.works.items()
                    if other.handler == handler and other not in own.children
                )
        return [task for task in dict.fromkeys(same + changed) if task != child]

    def _may_be_contested(self, store: Store, maker: WorknodeId) -> bool:
        """A cheap test, since a maker's broods are built again whenever it changes."""
        if len(store.task_state(maker).claims) <= 1:
            return False
        self._follow(store)
        if maker not in self._has_changed_making:
            self._has_changed_making[maker] = has_changed_making(store.worknodes[maker])
        return self._has_changed_making[maker]

    def _broods_below(self, replica: Readable, addresses: list[WorknodeId]) -> Iterator[_Brood]:
        """Yield the broods of these tasks, and of their parts of all eras."""
        store = replica.store
        for address in addresses:
            yield from self._broods_of(replica, address)
            for item in store.tree.family(address):
                if part_of(store, item) is not None:
                    yield from self._broods_of(replica, item)

    def _broods_of(self, replica: Readable, maker: WorknodeId) -> list[_Brood]:
        if maker not in self._broods:
            record = replica.store.worknodes.get(maker)
            made = made_by_era(record) if record else {}
            self._broods[maker] = [self._brood(replica, maker, *it) for it in sorted(made.items())]
        return self._broods[maker]

    def _brood(
        self, replica: Readable, maker: WorknodeId, era: str, made: dict[WorknodeId, set[Making]]
    ) -> _Brood:
        store = replica.store
        if (part := part_of(store, maker)) is None:
            start = maker, era
        else:
            line = line_in(replica, part.address, f"{part.era:x}", ())
            start = part.address, line.era_of_children
        brood = _Brood(maker, start, made, _contested(made))
        for child in sorted(made):
            if is_derived_key(key := _key_of(store, child)):
                facts = self._facts_of(store, child)
                work = _Work(facts.handler, key.rpartition(":")[2], facts.details)
                brood.works[child] = work
                brood.children.setdefault(work, []).append(child)
        return brood

    def _facts_of(self, store: Store, task: WorknodeId) -> _Facts:
        if task not in self._facts:
            self._facts[task] = _Facts(
                handler=handler_of(store, task),
                details=start_of_details(store, task),
                is_linked=linked_maker(store, task) is not None,
                ticket_logs=once.ticket_logs(store, task),
                hooks=begun_hooks(store, task),
            )
        return self._facts[task]
