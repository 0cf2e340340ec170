"""A node whose key has been replaced."""

from __future__ import annotations

from capability.data_body import decode_data, parse_op
from capability.entry import Entry
from capability.ops import Op
from mesh.core.effects import Effect
from mesh.core.inputs import Now
from mesh.replica.repair.recovery import WAIT_FOR_ALL
from mesh.replica.repair.reissue import Reissue, reissue_order
from tests.mesh.replica.member import MemberHarness, entries_of
from tests.mesh.replica.raw_writer import RawWriter, raw_writer


class RekeyedNode:
    """Bob's node, whose former key is Carol's; her entries have not arrived here."""

    def __init__(self) -> None:
        self.harness = MemberHarness()
        self.replica = self.harness.node.replica
        self.old: RawWriter = raw_writer(self.harness.mesh, "carol")
        self.harness.node.receive([self.harness.root.grant(self.old)])
        self.task = self.harness.task
        self.seen = 0

    def reissue_of(self, *entries: Entry, mode: bytes = WAIT_FOR_ALL) -> Reissue:
        former = frozenset({self.old.author})
        return Reissue(
            self.replica.entry_store, self.replica.writer, mode, reissue_order(entries), former
        )

    def run(self, reissue: Reissue, now: Now | None = None) -> tuple[list[Entry], list[Effect]]:
        effects = reissue.run(now or self.harness.node.now)
        self.harness.node.run(effects)
        return entries_of(effects), effects

    def reissued(self, *entries: Entry) -> list[Entry]:
        return self.run(self.reissue_of(*entries))[0]


def operations_of(entry: Entry) -> list[Op]:
    data = decode_data(entry.body)
    operations = [parse_op(data, index) for index in range(len(data.ops))]
    assert None not in operations
    return [op for op in operations if op is not None]
