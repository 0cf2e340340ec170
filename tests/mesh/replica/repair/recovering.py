"""A home that recovers its own log."""

from __future__ import annotations

from capability.data_body import decode_data, parse_op
from capability.entry import (
    LANE_DATA,
    Entry,
)
from capability.ops import Op
from mesh.core.effects import Log, Persist
from mesh.replica.repair.recovery import (
    WAIT_FOR_ALL,
    Recovery,
)
from tests.mesh.replica.member import MemberHarness
from tests.mesh.replica.raw_writer import (
    RawWriter,
)


def body(entry: Entry) -> bytes:
    return entry.body


class RecoveringHome:
    """Bob's recovering home; `own_writer` signs the entries that Bob wrote after its last one."""

    def __init__(self, mode: bytes = WAIT_FOR_ALL, set_aside: tuple[Entry, ...] = ()) -> None:
        self.harness = MemberHarness()
        self.held = self.harness.node.replica.entry_store
        self.author = self.harness.bob.author
        self.recovery = Recovery(self.held, self.author, mode, set_aside)
        self.own = self.harness.node.log()[-1]
        self.own_writer = RawWriter(
            self.harness.bob.signer, self.harness.mesh, self.harness.bob.leaf
        )
        self.own_writer.tips[LANE_DATA] = (self.own.header.seq, self.own.id, self.own.header.hlc)

    def finish(self, *set_aside: Entry) -> tuple[Persist, list[Entry], dict[str, object]]:
        self.recovery.set_aside = set_aside
        effects, fresh = self.recovery.finish(self.harness.bob.signer, self.harness.mesh.id, body)
        persist, log = effects
        assert isinstance(persist, Persist) and isinstance(log, Log)
        assert (log.level, log.event) == ("info", "node.recovered")
        return persist, fresh, dict(log.fields)

    def ops(self, entry: Entry) -> list[Op | None]:
        data = decode_data(entry.body)
        return [parse_op(data, index) for index in range(len(data.ops))]
