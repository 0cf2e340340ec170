"""
Playback of a real node's recording on a simulated host.

The host's engine receives the recorded inputs with the recorded clocks. Each batch's effects must
match the recorded digest, and the final state the recorded hash. This checks that simulated hosts
behave like real nodes.

The frames come from `mesh.node.recorder`, a layer that simulations may not import, so the caller
passes them in, together with their digest function.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from attrs import define, field

from mesh.core.effects import Effect, Persist
from mesh.core.inputs import Input, Now
from mesh.core.records import Record
from mesh.engine.hello import EngineConfig
from simulations.host import Host


@define(eq=False)
class Playback:
    """
    Replays a real node's recorded inputs on a simulated host, and compares the outputs.

    The host's disk must match the node's at the time when the recording began.
    """

    host: Host
    digest: Callable[[list[Effect]], bytes]
    batches: int = 0
    inputs: int = 0
    #: A description of the first difference, or None.
    mismatch: str | None = None
    _config: EngineConfig = field(factory=lambda: EngineConfig(""))
    _batch: list[tuple[Now, Input]] = field(factory=list)
    #: The effects of `start`, which precede the other effects of its batch.
    _effects: list[Effect] = field(factory=list)

    def run(self, frames: Iterable[tuple[Any, ...]]) -> None:
        """Replay the frames of a node's recording, stopping at the first differing output."""
        for frame in frames:
            self._frame(frame)
            if self.mismatch is not None:
                return

    def _frame(self, frame: tuple[Any, ...]) -> None:
        match frame:
            case ("record", int(), int(seed), fields):
                self.host.rng.seed(seed)
                self._config = EngineConfig(*fields)
            case ("loaded", mono_ms, wall_ms):
                self._batch, self._effects = [], []
                self.host.load(self._config, Now(mono_ms, wall_ms))
            case ("start", mono_ms, wall_ms):
                self._effects = self.host.running.start(Now(mono_ms, wall_ms))
            case ("input", mono_ms, wall_ms, item):
                self.inputs += 1
                self._batch.append((Now(mono_ms, wall_ms), item))
            case ("flush", mono_ms, wall_ms, bytes(expected)):
                self._flush(Now(mono_ms, wall_ms), expected)
            case ("commit", bool(is_durable)):
                self._commit(is_durable=is_durable)
            case ("end", bytes(expected)):
                if expected not in (b"", self.host.running.replica.state_hash()):
                    self.mismatch = "the final state has a different hash"

    def _flush(self, last: Now, expected: bytes) -> None:
        self.batches += 1
        batch, self._batch = self._batch, []
        self._effects += self.host.step(batch, last)
        if self.digest(self._effects) != expected:
            self.mismatch = (
                f"batch {self.batches} (after input {self.inputs}) has different effects"
            )

    def _commit(self, *, is_durable: bool) -> None:
        effects, self._effects = self._effects, []
        if not is_durable:
            # The node rebuilt its engine, which the next frame records.
            return
        records: list[Record] = []
        for effect in effects:
            if isinstance(effect, Persist):
                records += effect.records
        self.host.disk.begin(records)
        self.host.disk.finish()
        self.host.running.committed()
