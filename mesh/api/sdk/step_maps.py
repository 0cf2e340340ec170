"""`task.map`: a step that creates a task for each input, and waits for their results."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Any

import anyio

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.helpers import RETRY_S
from mesh.api.sdk.mapping import Batch, Map
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.results import ResultWaits
from mesh.api.sdk.run import RELEASE_S_MAX, Run
from mesh.api.sdk.steps import Steps
from mesh.core.errors import MeshError


class Maps:
    """The maps of one run."""

    def __init__(self, run: Run, steps: Steps, waits: ResultWaits) -> None:
        self._run = run
        self._steps = steps
        self._waits = waits
        self._waiting_maps = 0

    async def results(
        self, scope: Scope, inputs: list[Any], under: str, options: Mapping[str, Any]
    ) -> list[Any]:
        """Return the stored results of a map, or else those of its children, in their order."""
        steps = self._steps
        with steps.ending(scope):
            if (text := await steps.begin(scope)) is None:
                scope.era = steps.line.era
                scope.function_name = "task.map"
                with self._run.observer.computing(scope):
                    async with self._waiting(scope, under):
                        batch = self._batch(scope, inputs, under, options)
                        outcomes = [done async for done in Map(batch, inputs)]
                    if any(done.stage == "cancelled" for done in outcomes):
                        await self._raise_if_cancelled_too()
                    results = [done.result for done in sorted(outcomes, key=lambda it: it.index)]
                try:
                    text = steps.result_text(scope, results)
                except Fail:
                    # Results that are too large for a step stay with the children.
                    await steps.store_notes(scope)
                    return results
                await steps.store(scope, text)
        stored: list[Any] = json.loads(text)
        return stored

    async def _raise_if_cancelled_too(self) -> None:
        """The children's cancellation may come from the task's own, and be reported first."""
        await self._run.send_steps([], is_alone=False)
        self._run.raise_if_stopped()

    def _batch(
        self, scope: Scope, inputs: list[Any], under: str, options: Mapping[str, Any]
    ) -> Batch:
        """Return a batch whose tasks are keyed by their inputs' values, not their positions."""
        seen = Counter[str]()

        def number_of(text: str) -> int:
            seen[text] += 1
            return int(_digest(f"{seen[text]} {text}"), 16)

        return Batch(
            self._waits,
            self._run.link,
            inputs,
            under,
            _digest(f"{self._run.id} {scope.era} {scope.key}"),
            options=options,
            name=scope.given_name,
            number_of=number_of,
        )

    @asynccontextmanager
    async def _waiting(self, scope: Scope, under: str) -> AsyncIterator[None]:
        """Give up the run's job and its slot in the swarm, which its children may need."""
        run = self._run
        wait = partial(run.link.repeated, "steps_wait", node=run.id, attempt=run.number)
        async with run.lending_job() if run.lending_job else nullcontext():
            await wait(under=under)
            self._waiting_maps += 1
            self._steps.traffic.rest(scope)
            try:
                yield
            except BaseException:
                self._waiting_maps -= 1
                with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
                    await wait()
                raise
            self._waiting_maps -= 1
            while not self._waiting_maps and not (await wait())["has_room"]:
                run.raise_if_stopped()
                await anyio.sleep(RETRY_S)
            self._steps.traffic.resume(scope)


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()
