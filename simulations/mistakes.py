"""
The seeded bugs of the drills: single patches that last for one `with` block.

The production code contains no hooks for them. Most wrap the function that they break, so a drill
stays meaningful when that function changes.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import islice
from typing import Any

from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from capability.verdict import Reason
from crdt.codec import encode
from mesh.core.effects import Reply, Send


@contextmanager
def patched(place: str, name: str, made: Callable[[Any], object]) -> Iterator[None]:
    """Replace an attribute of the module or class *place* with `made(original)`."""
    module, _, owner_name = place.partition(":")
    owner = importlib.import_module(module)
    if owner_name:
        owner = getattr(owner, owner_name)
    former = vars(owner)[name]
    setattr(owner, name, made(former))
    try:
        yield
    finally:
        setattr(owner, name, former)


def plant(
    place: str, name: str, made: Callable[[Any], object]
) -> Callable[[], AbstractContextManager[None]]:
    return lambda: patched(place, name, made)


def never(value: object) -> Callable[[Any], object]:
    """Replace a function with one that only returns *value*."""
    return lambda _former: lambda *_args, **_options: value


def confirms_at_once(_former: object) -> object:
    """In place of `Confirmations.confirm`: no peer is asked."""
    return lambda _machine, item, _now: [Reply(item.request)]


def lends_everything(former: Callable[..., Any]) -> object:
    """In place of `Rights.offer`: the grant is for the root instead of the swarm."""

    def offer(rights: Any, *args: Any) -> Any:
        lend = former(rights, *args)
        return lend and evolve(lend, swarm=rights.store.root)

    return offer


@contextmanager
def forgets_to_sync() -> Iterator[None]:
    """Acknowledge commits from a cache, so that a crash loses the last one."""
    before: dict[int, Any] = {}

    def finishing(former: Callable[..., Any]) -> object:
        def finish(disk: Any) -> Any:
            before[id(disk)] = disk.store.copy()
            return former(disk)

        return finish

    def crashing(former: Callable[..., Any]) -> object:
        def crash(disk: Any, random: Any, **_options: Any) -> Any:
            former(disk, random, keeps=False)
            disk.store = before.pop(id(disk), disk.store)
            return ()

        return crash

    with (
        patched("simulations.disk:Disk", "finish", finishing),
        patched("simulations.disk:Disk", "crash", crashing),
    ):
        yield


def answers_first(former: Callable[..., None]) -> object:
    def finish_batch(host: Any, inputs: Any, effects: list[Any]) -> None:
        early = [effect for effect in effects if isinstance(effect, Reply | Send)]
        host._execute_all(early)  # noqa: SLF001 - what is patched is private
        former(host, inputs, [effect for effect in effects if effect not in early])

    return finish_batch


@contextmanager
def without_heads() -> Iterator[None]:
    def hashing(_former: object) -> object:
        def bucket_hashes(tree: Any) -> tuple[bytes, ...]:
            return tuple(
                encode(tuple((row.author, row.seq) for _, row in sorted(bucket.items())))
                for bucket in tree._buckets  # noqa: SLF001 - what is patched is private
            )

        return bucket_hashes

    def comparing(former: Callable[..., Any]) -> object:
        return lambda mine, theirs: former(mine, evolve(theirs, head=mine.head))

    with (
        patched("capability.frontier:_Tree", "bucket_hashes", hashing),
        patched("mesh.gossip.comparison", "compare", comparing),
        patched("mesh.gossip.exchange", "compare", comparing),
    ):
        yield


def forgets_closed(former: Callable[..., list[Any]]) -> object:
    def closed(membership: Any, link: int, reason: str, now: Any) -> list[Any]:
        held = membership._links.get(link)  # noqa: SLF001 - what is patched is private
        effects = former(membership, link, reason, now)
        return effects + (membership.forget(held.peer) if held is not None else [])

    return closed


def keeps_rows(former: Callable[..., list[Any]]) -> object:
    def drain(rows: Any, **options: Any) -> list[Any]:
        drained = former(rows, **options)
        for slot, row in drained:
            rows.keep(slot, row)
        return drained

    return drain


def keeps_body(_former: Callable[..., bytes]) -> object:
    return lambda _found, entry: entry.body


def always_equal(former: Callable[..., Any]) -> object:
    return lambda session, version: evolve(former(session, version), in_sync=True)


def drops_what_waited(former: Callable[..., None]) -> object:
    def admit(admission: Any, queue: list[Any], outcome: Any, wall_ms: int) -> None:
        before = len(outcome.records)
        former(admission, queue, outcome, wall_ms)
        del outcome.records[before + 1 :]

    return admit


def ready_once(former: Callable[..., None]) -> object:
    met: set[tuple[int, bytes]] = set()

    def ready(broadcast: Any, link: int, peer: NodeKey) -> None:
        if (id(broadcast), peer) not in met:
            met.add((id(broadcast), peer))
            former(broadcast, link, peer)

    return ready


def tells_one(former: Callable[..., Iterator[Any]]) -> object:
    return lambda links, turn: islice(former(links, turn), 1)


def forgets_nothing(_former: object) -> object:
    def put(table: dict[Any, Any], key: Any, value: Any, _most: int) -> None:
        table.pop(key, None)
        table[key] = value

    return put


def parks_nothing(_former: object) -> object:
    def observe(held: Any, _n: int, header: Any, *, wall_ms: int) -> bool:  # noqa: ARG001
        held.clock.observe(header.hlc)
        return True

    return observe


def releases_rows(former: Any) -> object:
    def load(cls: Any, *args: Any) -> Any:
        found = former.__func__(cls, *args)
        found.release()
        return found

    return classmethod(load)


def forgets_own_stamps(former: Callable[..., bool]) -> object:
    def observe(held: Any, n: int, header: Any, *, wall_ms: int) -> bool:
        return header.author == held.author or former(held, n, header, wall_ms=wall_ms)

    return observe


def hears_no_stamps(former: Callable[..., bool]) -> object:
    """Ignore other authors' timestamps when advancing the clock."""

    def observe(held: Any, n: int, header: Any, *, wall_ms: int) -> bool:
        last = held.clock.last
        is_folded = former(held, n, header, wall_ms=wall_ms)
        if header.author != held.author:
            held.clock.last = last
        return is_folded

    return observe


def counts_for_ever(former: Callable[..., Any]) -> object:
    """Treat expired grants as valid."""

    def granted(judging: Any, author: NodeKey, hlc: int, leaf: bytes) -> Any:
        found = former(judging, author, hlc, leaf)
        is_over = isinstance(found, tuple) and found[1] is Reason.EXPIRED
        return judging.links.standing(author, leaf) if is_over else found

    return granted


def takes_back_in_silence(former: Callable[..., None]) -> object:
    """Emit no events for entries that become invalid."""

    def fold_due(fold: Any, hlc: int) -> None:
        fold.corrected.clear()
        former(fold, hlc)

    return fold_due


def wakes_in_silence(former: Callable[..., None]) -> object:
    """Emit no events for operations that waited for their Worknode's creation."""

    def wake(fold: Any, node: WorknodeId) -> None:
        was_quiet, fold.is_quiet = fold.is_quiet, True
        former(fold, node)
        fold.is_quiet = was_quiet

    return wake


def knows_all(_former: Callable[..., bool]) -> object:
    """Treat every task operation as if its author had seen all earlier ones."""
    return lambda _course, _step, targets: bool(targets)


def drops_alternates(former: Callable[..., None]) -> object:
    def take_result(course: Any, step: Any) -> None:
        former(course, step)
        course.alternates.clear()

    return take_result


def never_takes_over(former: Callable[..., str]) -> object:
    """Let a holder keep its task despite any later claim."""
    return lambda course, step: "lost" if course.holder is not None else former(course, step)


def cites_nothing(former: Callable[..., Any]) -> object:
    def word(*args: Any) -> Any:
        op = former(*args)
        return evolve(op, cites=())

    return word


def stays_at_home(_former: Callable[..., Any]) -> object:
    def best(offers: Any, **_options: Any) -> tuple[WorknodeId | None, float]:
        return next(offers.at_home(), None), 0.0

    return best


@contextmanager
def takes_from_the_living() -> Iterator[None]:
    """Treat every holder as unresponsive."""
    with (
        patched("mesh.swarm.offers", "missing", lambda _: lambda beats, *_: set(beats.heard)),
        patched("mesh.swarm.heartbeats:Beats", "silent", never(value=True)),
    ):
        yield
