"""
Deliberate bugs that test the simulator's checkers: patches that last for one `with` block.

The production code contains no hooks for them. Most wrap the function that they break, so they
remain valid when that function changes. `simulations.drills` says where each is applied.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import islice
from typing import Any

from attrs import evolve

from capability.data_body import EMPTY_BODY
from capability.entry import LANE_DATA, make_entry
from capability.ids import NodeKey, WorknodeId
from capability.verdict import Reason
from crdt.codec import encode
from mesh.core.effects import Reply, Send


@contextmanager
def patched(target: str, name: str, make_patch: Callable[[Any], object]) -> Iterator[None]:
    """
    Temporarily replace the attribute *name* with `make_patch(original)`.

    *target* names the attribute's owner, as `module` or `module:Class`.
    """
    module, _, owner_name = target.partition(":")
    owner = importlib.import_module(module)
    if owner_name:
        owner = getattr(owner, owner_name)
    original = vars(owner)[name]
    setattr(owner, name, make_patch(original))
    try:
        yield
    finally:
        setattr(owner, name, original)


def plant(
    target: str, name: str, make_patch: Callable[[Any], object]
) -> Callable[[], AbstractContextManager[None]]:
    return lambda: patched(target, name, make_patch)


def always_return(value: object) -> Callable[[Any], object]:
    """Make a patch that replaces a function with one that only returns *value*."""
    return lambda _original: lambda *_args, **_options: value


def confirms_at_once(_original: object) -> object:
    """Seeded bug: report a task claim as confirmed without asking any peer."""
    return lambda _machine, item, _now: [Reply(item.request)]


def asks_for_data_first(original: Callable[..., Any]) -> object:
    """Seeded bug: request a peer's authority entries only when no data is left to fetch."""

    def choose(wants: Any, *args: Any) -> Any:
        ranges = original(wants, *args)
        return tuple(it for it in ranges if it.lane == LANE_DATA) or ranges

    return choose


def grants_root(original: Callable[..., Any]) -> object:
    """Seeded bug: grant an idle node access to the whole tree, not just the tasks it is to run."""

    def offer(rights: Any, *args: Any) -> Any:
        grant = original(rights, *args)
        return grant and evolve(grant, swarm=rights.store.root)

    return offer


@contextmanager
def skips_fsync() -> Iterator[None]:
    """Seeded bug: acknowledge commits before the fsync, so that a crash loses the last one."""
    before: dict[int, Any] = {}

    def finishing(original: Callable[..., Any]) -> object:
        def finish(disk: Any) -> Any:
            before[id(disk)] = disk.store.copy()
            return original(disk)

        return finish

    def crashing(original: Callable[..., Any]) -> object:
        def crash(disk: Any, random: Any, **_options: Any) -> Any:
            original(disk, random, keeps=False)
            disk.store = before.pop(id(disk), disk.store)
            return ()

        return crash

    with (
        patched("simulations.disk:Disk", "finish", finishing),
        patched("simulations.disk:Disk", "crash", crashing),
    ):
        yield


def replies_before_commit(original: Callable[..., None]) -> object:
    def finish_batch(host: Any, inputs: Any, effects: list[Any]) -> None:
        early = [effect for effect in effects if isinstance(effect, Reply | Send)]
        host._execute_all(early)  # noqa: SLF001 - what is patched is private
        original(host, inputs, [effect for effect in effects if effect not in early])

    return finish_batch


@contextmanager
def without_heads() -> Iterator[None]:
    def hashing(_original: object) -> object:
        def bucket_hashes(tree: Any) -> tuple[bytes, ...]:
            return tuple(
                encode(tuple((row.author, row.seq) for _, row in sorted(bucket.items())))
                for bucket in tree._buckets  # noqa: SLF001 - what is patched is private
            )

        return bucket_hashes

    def comparing(original: Callable[..., Any]) -> object:
        return lambda mine, theirs: original(mine, evolve(theirs, head=mine.head))

    with (
        patched("capability.frontier:_Tree", "bucket_hashes", hashing),
        patched("mesh.gossip.comparison", "compare", comparing),
        patched("mesh.gossip.exchange", "compare", comparing),
    ):
        yield


def forgets_closed(original: Callable[..., list[Any]]) -> object:
    def closed(membership: Any, link: int, reason: str, now: Any) -> list[Any]:
        store = membership._links.get(link)  # noqa: SLF001 - what is patched is private
        effects = original(membership, link, reason, now)
        return effects + (membership.forget(store.peer) if store is not None else [])

    return closed


def keeps_rows(original: Callable[..., list[Any]]) -> object:
    def drain(rows: Any, **options: Any) -> list[Any]:
        drained = original(rows, **options)
        for slot, row in drained:
            rows.keep(slot, row)
        return drained

    return drain


def holds_too_long(_original: object) -> object:
    def hold(rows: Any, slot: int, now_ms: int) -> None:
        rows.held.add(slot)
        rows.schedule(slot, now_ms, is_soft=False)

    return hold


def sends_draft(original: Callable[..., list[Any]]) -> object:
    """Seeded bug: peers get an entry as it was signed before the held writes joined it."""

    def seal(writer: Any) -> list[Any]:
        has_rows = writer.group is not None and bool(writer.group.sealed_slots)
        effects = original(writer)
        if has_rows:
            header = writer.fresh[-1].header
            same = {name: getattr(header, name) for name in ("lane", "seq", "prev", "hlc", "kind")}
            writer.fresh[-1] = make_entry(
                writer.signer, mesh_id=writer.mesh_id, leaf=header.leaf, body=EMPTY_BODY, **same
            )
        return effects

    return seal


def keeps_body(_original: Callable[..., bytes]) -> object:
    return lambda _found, entry: entry.body


def always_equal(original: Callable[..., Any]) -> object:
    return lambda session, version: evolve(original(session, version), in_sync=True)


def drops_buffered_entries(original: Callable[..., None]) -> object:
    def admit(admission: Any, queue: list[Any], outcome: Any, wall_ms: int) -> None:
        before = len(outcome.records)
        original(admission, queue, outcome, wall_ms)
        del outcome.records[before + 1 :]

    return admit


def ready_once(original: Callable[..., None]) -> object:
    met: set[tuple[int, bytes]] = set()

    def ready(broadcast: Any, link: int, peer: NodeKey) -> None:
        if (id(broadcast), peer) not in met:
            met.add((id(broadcast), peer))
            original(broadcast, link, peer)

    return ready


def announces_on_one_link(original: Callable[..., Iterator[Any]]) -> object:
    return lambda links, turn: islice(original(links, turn), 1)


def never_evicts(_original: object) -> object:
    def put(table: dict[Any, Any], key: Any, value: Any, _most: int) -> None:
        table.pop(key, None)
        table[key] = value

    return put


def parks_nothing(_original: object) -> object:
    def observe(store: Any, _n: int, header: Any, *, wall_ms: int) -> bool:  # noqa: ARG001
        store.clock.observe(header.hlc)
        return True

    return observe


def releases_rows(original: Any) -> object:
    def load(cls: Any, *args: Any) -> Any:
        found = original.__func__(cls, *args)
        found.release()
        return found

    return classmethod(load)


def forgets_own_stamps(original: Callable[..., bool]) -> object:
    def observe(store: Any, n: int, header: Any, *, wall_ms: int) -> bool:
        return header.author == store.author or original(store, n, header, wall_ms=wall_ms)

    return observe


def ignores_remote_stamps(original: Callable[..., bool]) -> object:
    """Seeded bug: do not advance the hybrid logical clock past other nodes' timestamps."""

    def observe(store: Any, n: int, header: Any, *, wall_ms: int) -> bool:
        last = store.clock.last
        is_folded = original(store, n, header, wall_ms=wall_ms)
        if header.author != store.author:
            store.clock.last = last
        return is_folded

    return observe


def ignores_expiry(original: Callable[..., Any]) -> object:
    """Seeded bug: accept writes that were made under an expired grant."""

    def granted(validator: Any, author: NodeKey, hlc: int, leaf: bytes) -> Any:
        found = original(validator, author, hlc, leaf)
        is_over = isinstance(found, tuple) and found[1] is Reason.EXPIRED
        return validator.links.authority_of(author, leaf) if is_over else found

    return granted


def reverts_without_events(original: Callable[..., None]) -> object:
    """Emit no events for entries that become invalid."""

    def fold_due(fold: Any, hlc: int) -> None:
        fold.corrected.clear()
        original(fold, hlc)

    return fold_due


def wakes_without_events(original: Callable[..., None]) -> object:
    """Seeded bug: emit no change events for operations that arrived before their item existed."""

    def wake(fold: Any, node: WorknodeId) -> None:
        was_quiet, fold.is_quiet = fold.is_quiet, True
        original(fold, node)
        fold.is_quiet = was_quiet

    return wake


def assumes_all_cited(_original: Callable[..., bool]) -> object:
    """Seeded bug: treat every task operation as if its author had seen all earlier ones."""
    return lambda _state, _step, targets: bool(targets)


def drops_alternates(original: Callable[..., None]) -> object:
    def take_result(state: Any, step: Any) -> None:
        original(state, step)
        state.alternates.clear()

    return take_result


def never_takes_over(original: Callable[..., str]) -> object:
    """Seeded bug: reject every claim on an already claimed task, so that takeovers never work."""
    return lambda state, step: "lost" if state.holder is not None else original(state, step)


def cites_nothing(original: Callable[..., Any]) -> object:
    def status_write(*args: Any) -> Any:
        op = original(*args)
        return evolve(op, cites=())

    return status_write


def never_helps(_original: Callable[..., Any]) -> object:
    def best(offers: Any, **_options: Any) -> tuple[WorknodeId | None, float]:
        return next(offers.local_tasks(), None), 0.0

    return best


@contextmanager
def expires_live_leases() -> Iterator[None]:
    """Treat every holder as unresponsive."""
    with (
        patched("mesh.swarm.offers", "missing", lambda _: lambda beats, *_: set(beats.heard)),
        patched("mesh.swarm.heartbeats:Beats", "is_lease_expired", always_return(value=True)),
    ):
        yield


def takes_silence_for_an_answer(original: Callable[..., Any]) -> object:
    """Seeded bug: treat the peer of every closed link as gone."""

    def closed(beats: Any, link: int) -> None:
        if link in beats.links:
            beats.on_gone(beats.links[link])
        original(beats, link)

    return closed


def finishes_without_catching_up(original: Callable[..., Any]) -> object:
    def finish(rewrite: Any) -> Any:
        rewrite._copied = rewrite.old.table.last  # noqa: SLF001 - what is patched is private
        return original(rewrite)

    return finish


def keeps_stale_hash(original: Callable[..., None]) -> object:
    def reload(replica: Any, *args: Any) -> None:
        stale = replica.entry_store.hash
        original(replica, *args)
        replica.entry_store.hash = stale

    return reload


def drops_sightings(original: Callable[..., Any]) -> object:
    """Seeded bug: record that only its author had seen a gate."""

    def follow(sightings: Any) -> Any:
        sightings._entries.clear()  # noqa: SLF001 - what is patched is private
        return original(sightings)

    return follow
