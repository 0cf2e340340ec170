"""
The trust rule of `mesh work --trust`: take a task only if trusted people wrote its instructions.

The instructions are the task's own text, the titles and descriptions above it, and the results that
it waits for. A result, or anything else that an agent wrote, is trusted only if that agent's task
is trusted too. The rule is a filter of one machine's workers. Nothing in the mesh can widen it.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET, DotCell
from crdt.classes import define, field
from crdt.codec import encode
from mesh.features.agents.principals import node_of
from mesh.features.policy.authorship import VOUCHED, Text, gate_texts, sources_of, texts_of
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.obstacles import SEARCH_MAX, Obstacle, WaitReason
from mesh.worknode.lookup.names import ancestors_of, short_id
from mesh.worknode.state.record import CLAIMABLE

#: `--trust author:NAME` names an author in the tracker from which tasks were imported.
_AUTHOR: Final = "author:"
#: `--trust me` names nobody but this machine's owner, who is always trusted.
_OWNER: Final = "me"
#: An item to check, and whether to check only the text that the tasks below it inherit.
_Visit = tuple[WorknodeId, bool]


@define
class LocalTrust:
    """The `--trust` list with which a worker of this node last asked for work."""

    names: tuple[str, ...] = ()


@define(eq=False)
class Trust:
    """Applies the rule for one list of names at one moment. Do not keep it across an await."""

    context: Context
    members: frozenset[NodeKey]
    authors: frozenset[str]
    _passed: set[_Visit] = field(factory=set)

    @classmethod
    def of(cls, context: Context, names: Sequence[str], owner: NodeKey | None = None) -> Trust:
        """Resolve the names. Raises NotFound, or Conflict if two members share one."""
        members = {owner or context.node.node_key}
        authors = set()
        for name in (name.strip() for value in names for name in value.split(",")):
            if name.startswith(_AUTHOR):
                authors.add(name.removeprefix(_AUTHOR).lower())
            elif name != _OWNER:
                members.update(filter(None, [node_of(context, name).node]))
        return cls(context, frozenset(members), frozenset(authors))

    @classmethod
    def filter(cls, context: Context, names: Sequence[str]) -> Callable[[WorknodeId], bool]:
        """Return the test of whether an item's own text may be shown; without *names*, any may."""
        return cls.of(context, names)._accepts if names else lambda _: True  # noqa: SLF001

    @classmethod
    def signers(cls, context: Context, names: Sequence[str]) -> Callable[[NodeKey], bool]:
        """Like `filter`, for the node that signed a text."""
        return cls.of(context, names).members.__contains__ if names else lambda _: True

    def _accepts(self, item: WorknodeId) -> bool:
        replica = self.context.node.replica
        sources = filter(replica.store.exists, sources_of(replica, item))
        return not (self._objection(item, (item, False)) or any(map(self.obstacle, sources)))

    def obstacle(self, task: WorknodeId) -> Obstacle | None:
        """Return why the task is not trusted; None if it is."""
        pending = [(task, False)]
        seen = {(task, False)}
        while pending:
            if (why := self._objection(task, visit := pending.pop())) is not None:
                return Obstacle(WaitReason.UNTRUSTED, why)
            following = dict.fromkeys(self._inputs(visit))
            pending += (new := [v for v in following if v not in seen and v not in self._passed])
            seen.update(new)
            if len(seen) > SEARCH_MAX:
                why = f"is not taken with --trust: it builds on more than {SEARCH_MAX} items"
                return Obstacle(WaitReason.UNTRUSTED, why)
        self._passed |= seen
        return None

    def doubted(self, task: WorknodeId) -> list[Text]:
        """Return the task's own texts that are neither trusted nor vouched for."""
        texts = texts_of(self.context.node.replica, task, is_context=False)
        vouched = self._vouched(task)
        groups = self._untrusted(texts).values()
        return [text for group in groups if _digest(task, group) not in vouched for text in group]

    def _inputs(self, visit: _Visit) -> Iterator[_Visit]:
        (item, is_context), replica = visit, self.context.node.replica
        store = replica.store
        for source in filter(store.exists, sources_of(replica, item)):
            yield source, False
        if is_context or kind_of(store, item) not in CLAIMABLE:
            return
        for ancestor in ancestors_of(store, item):
            if ancestor != store.root:
                yield ancestor, ancestor != checked_task(store, item)
        subtasks = (child for child in store.siblings(item) if kind_of(store, child) in CLAIMABLE)
        for other in (*filter(store.exists, self.context.node.tasks.links.needs(item)), *subtasks):
            yield other, False

    def _objection(self, task: WorknodeId, visit: _Visit) -> str | None:
        (item, is_context), replica = visit, self.context.node.replica
        groups = [(item, texts_of(replica, item, is_context=is_context))]
        if item == task and checked_task(replica.store, task) is not None:
            groups += [(a, gate_texts(replica, a)) for a in ancestors_of(replica.store, task)]
        for holder, texts in groups:
            for writer, written in self._untrusted(texts).items():
                if (digest := _digest(holder, written)) in self._vouched(holder):
                    continue
                short = short_id(replica, holder)
                what = sorted({text.what for text in written})
                return (
                    f"is not taken with --trust: {writer} wrote "
                    f"{'its' if holder == task else f'{short}, with its'} {', '.join(what)}. To "
                    f"accept that, read it and run: mesh update {short} --add {VOUCHED}={digest}"
                )
        return None

    def _untrusted(self, texts: Iterable[Text]) -> dict[str, list[Text]]:
        by_writer = defaultdict(list)
        for text in texts:
            if text.signer not in self.members:
                by_writer[self._name(text.signer)].append(text)
            elif text.author is not None and text.author.lower() not in self.authors:
                by_writer[f"{_AUTHOR}{text.author[:80]}"].append(text)
        return by_writer

    def _name(self, key: NodeKey) -> str:
        return self.context.labels()(key) or key.hex()[:8]

    def _vouched(self, item: WorknodeId) -> list[object]:
        replica = self.context.node.replica
        cell = replica.store.cell(item, (NS_PLAIN, VOUCHED, SET))
        dots = cell.dots.items() if isinstance(cell, DotCell) else ()
        return [value for dot, (_, value) in dots if replica.author_of(dot) in self.members]


def _digest(item: WorknodeId, texts: Iterable[Text]) -> str:
    """Identify exactly these writes, so that no later or backdated one is vouched for with them."""
    writes = sorted(encode((text.what, text.signer, text.hlc, text.value)) for text in texts)
    return hashlib.blake2b(b"".join([item, *writes]), digest_size=10).hexdigest()
