"""
Redacts an erased text again when it returns, as in the result of a task that was still running.

No file may keep the texts, so a node knows them only from its pruning until it stops.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from contextlib import suppress

import trio

from crdt.classes import define, field
from mesh.core.errors import Denied, MeshError
from mesh.core.inputs import EVENTUAL, Submit
from mesh.core.writes import AddToSet
from mesh.engine.engine import Engine
from mesh.node.driver import Driver
from mesh.node.sliced_work import in_slices
from mesh.replica.state.texts import pointer_to
from mesh.worknode.syntax.redaction import REDACTIONS, REDACTIONS_MAX, redactions


@define(eq=False)
class ErasedTexts:
    """The latest texts that this node has erased. Cost: searches each new entry for each."""

    driver: Driver[Engine]
    _texts: list[str] = field(factory=list, repr=False)
    #: The local number up to which the log has none of them.
    _read: int = 0
    _added: trio.Event = field(factory=trio.Event)

    def swapped(self, texts: Iterable[str]) -> None:
        """Note the *texts* of a pruning, whose log has other numbers."""
        self._texts = list(dict.fromkeys([*self._texts, *texts]))[-REDACTIONS_MAX:]
        self._read = 0
        self._added.set()

    async def run(self) -> None:
        while True:
            self._added, change = trio.Event(), self.driver.next_change
            with suppress(MeshError):  # The next change brings another try.
                while self._texts and (found := await in_slices(self.driver, self._seek())):
                    await self._redact(*found)
            await (change if self._texts else self._added).wait()

    def _seek(self) -> Generator[None, None, tuple[str, bytes] | None]:
        entry_store = self.driver.engine.replica.entry_store
        while self._read < entry_store.table.last:
            entry = entry_store.read(self._read + 1)
            for text in self._texts:
                if pointer := pointer_to(entry_store, entry, text):
                    return text, pointer
            self._read += 1
            yield
        return None

    async def _redact(self, text: str, pointer: bytes) -> None:
        replica = self.driver.engine.replica
        if text not in redactions(replica).values():
            write = AddToSet(replica.store.root, *REDACTIONS[:2], pointer)
            with suppress(Denied):  # The keeper does it.
                await self.driver.request(lambda number: Submit(number, (write,), EVENTUAL, ""))
        # From here on it is an ordinary redaction, which a person can undo.
        self._texts = [it for it in self._texts if it != text]
