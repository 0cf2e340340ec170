"""
The typed inputs of one call, and the tasks that their keys find.

A key follows from an input's JSON, and from how often that JSON has occurred in the call. So two
values that differ only in their details ask for the same key. The node then returns the stored
input, which is compared here, and the second value takes the key of the next occurrence.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Any

from mesh.api.sdk.link import Link
from mesh.api.sdk.runs.run import CURRENT
from mesh.api.sdk.typed.converter import Converter
from mesh.api.sdk.values import Packed
from mesh.core.json_values import compared_details, orderless_digest
from mesh.core.step_keys import input_suffix, is_derived_key

#: A title, and the other arguments of `create`.
type _Task = list[Any]
type _Response = dict[str, Any]


class Inputs:
    """
    The inputs of one call of a handler.

    Attributes:
        values: What the program has passed.
        has_one_key: Whether the program's key is that of the one task, as in `submit`.
    """

    def __init__(
        self,
        converter: Converter,
        values: Sequence[object],
        packed: Sequence[Packed],
        *,
        has_one_key: bool = False,
    ) -> None:
        self.values = values
        self.packed = packed
        self.has_one_key = has_one_key
        self._converter = converter
        #: The keys that the inputs have so far, in their order.
        self._taken: dict[str, None] = {}
        #: For each input, the keys that hold another value.
        self._of_others = set[tuple[tuple[str, str], str]]()
        #: For each input, an occurrence below which no key is left for it.
        self._lowest: dict[tuple[str, str], int] = {}
        #: By position, the stored form of each input that was found in another form.
        self._stored: dict[int, dict[str, str]] = {}
        self._unsorted: dict[str, list[str]] | None = None

    @property
    def plain(self) -> list[Any]:
        return [it.plain for it in self.packed]

    @property
    def may_be_unsorted(self) -> bool:
        """Whether 0.12.0 may have stored these inputs with the members of a set in any order."""
        return self._converter.has_sets_in_models

    async def create(
        self,
        link: Link,
        send: Callable[[list[_Task]], Awaitable[_Response]],
        tasks: list[_Task],
        start: int,
    ) -> _Response:
        """Like `send(tasks)`, for the inputs from the position *start* on."""
        if self._converter.is_plain or "key" not in tasks[0][1]:
            return await send(tasks)
        if self._unsorted is None:
            self._unsorted = await self._unsorted_keys(link, tasks[0][1])
        created: list[Any] = []
        size = len(tasks)
        while True:
            first = len(created)
            self._release_keys(start + first)
            asked = tasks[first : first + size]
            sent = [self._task(at, *task) for at, task in enumerate(asked, start + first)]
            response = await send(sent)
            accepted = response["created"]
            stored = response.get("stored")
            is_resolved = stored and self._resolve(start + first, sent, len(accepted) - 1, *stored)
            created += accepted[:-1] if is_resolved else accepted
            has_stopped = (len(accepted) < len(sent) or response["differs"]) and not is_resolved
            if has_stopped or len(created) == len(tasks):
                return {**response, "created": created}
            # The next inputs are likely to need a comparison too, so do not send all each time.
            size = 2 * len(accepted)

    def _release_keys(self, position: int) -> None:
        """Free the keys of the inputs from *position* on, which have got no task."""
        while len(self._taken) > position:
            self._taken.popitem()
            self._lowest.clear()

    def _task(self, position: int, title: str, more: dict[str, Any]) -> _Task:
        packed = self.packed[position]
        if packed.plain is not None:
            more = {**more, "input_details": compared_details(packed.details)}
        if not self.has_one_key:
            more = {**more, "key": self._free_key(packed, more)}
        return [title, {**more, **self._stored.get(position, {})}]

    def _free_key(self, packed: Packed, more: dict[str, Any]) -> str:
        prefix = more["key"].rpartition(":")[0]
        same = packed.text, packed.details

        def is_free(key: str) -> bool:
            return key not in self._taken and (same, key) not in self._of_others

        earlier = self._unsorted and self._unsorted.get(orderless_digest(more.get("input", "null")))
        key: str = next(filter(is_free, earlier or ()), "")
        if not key:
            for occurrence in count(self._lowest.get(same, 1)):
                if is_free(key := prefix + input_suffix(packed.text, occurrence)):
                    self._lowest[same] = occurrence + 1
                    break
        self._taken[key] = None
        return key

    def _resolve(self, start: int, sent: list[_Task], at: int, text: str, details: str) -> bool:
        """Note what to send in place of the task *at*, whose key has this other stored input."""
        position = start + at
        packed = self.packed[position]
        more = sent[at][1]
        if position in self._stored or orderless_digest(text) != orderless_digest(more["input"]):
            return False
        if self._converter.is_same(more["input"], packed.details, text, details):
            self._stored[position] = {"input": text, "input_details": details}
        elif self.has_one_key:
            return False
        else:
            self._of_others.add(((packed.text, packed.details), more["key"]))
        return True

    async def _unsorted_keys(self, link: Link, more: dict[str, Any]) -> dict[str, list[str]]:
        """Return the keys that 0.12.0 has given to the inputs of this call, by their digests."""
        found = defaultdict[str, list[str]](list)
        if self.has_one_key or not self.may_be_unsorted:
            return found
        prefix = more["key"].rpartition(":")[0]
        place = {"under": more["under"], "tenant": more.get("tenant")}
        if is_derived_key(prefix):
            if (run := CURRENT.get()) is None or run.number <= 1:
                return found
            place = {"maker": run.id}
        for digest, key in await link.repeated("values_keys", prefix=prefix, **place):
            found[digest].append(key)
        return found
