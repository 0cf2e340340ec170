"""An ended log: the node reports it and acknowledges no write that peers would reject."""

from __future__ import annotations

import pytest

from capability.bodies import LIMIT_AUTHORITY_SEQ, LIMIT_VOID_SUFFIX, PinRow
from capability.entry import LANE_AUTHORITY, Entry
from capability.ids import root_worknode
from mesh.core.effects import Effect
from mesh.core.errors import Precondition
from mesh.core.inputs import LOCAL, IssueGrant
from mesh.core.writes import Create, SetRegister
from mesh.replica.repair.recovery import WAIT_FOR_ONE
from mesh.replica.repair.reissue import Reissue
from mesh.replica.write import writer
from mesh.replica.write.session_grants import ENDED, FULL
from mesh.replica.write.writer import Submitted
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import raw_writer, root_writer
from tests.mesh.replica.world import Node, new_mesh, node_of

DEAD_MAX = 5


class EndedLogNode:
    """
    Bob's node, whose grants were invalidated by a fork of Ann's authority log.

    It has written enough invalid entries to end its log; `readmit` grants it access again.
    """

    def __init__(self, writes: int = DEAD_MAX) -> None:
        self.mesh = new_mesh(limits=((LIMIT_VOID_SUFFIX, DEAD_MAX),))
        self.root, self.ann, bob = (
            root_writer(self.mesh),
            raw_writer(self.mesh, "ann"),
            raw_writer(self.mesh, "b"),
        )
        entries = [self.root.grant(self.ann)]
        twin = self.ann.twin()
        self.granted = self.ann.grant(bob)
        self.node: Node = node_of(self.mesh, bob.signer, [*entries, self.granted])
        root_id = root_worknode(self.mesh.id)
        submitted = self.node.write(Create(root_id, "task", shared_key=b"t"))
        assert isinstance(submitted, Submitted)
        self.task = submitted.created[0]
        for value in range(1, writes):
            self.node.write(self.field(value))
        self.node.write(self.field("row"), level=LOCAL)
        self.fork = twin.grant(b"\1" * 32)
        self.node.receive([self.fork])
        self.bob = bob

    def field(self, value: int | str) -> SetRegister:
        return SetRegister(self.task, 0, "f", value)

    def readmit(self) -> Entry:
        grant = self.root.grant(self.bob.author)
        self.node.receive([grant])
        return grant

    def seal(self) -> list[Effect]:
        effects = self.node.replica.seal_pending(self.node.now)
        self.node.run(effects + self.node.replica.seal())
        return effects


@pytest.mark.parametrize("level", ["EVENTUAL", "LOCAL"])
def test_write_that_peers_would_reject_is_not_acknowledged(level: str) -> None:
    ended = EndedLogNode()
    ended.readmit()
    before = len(ended.node.log())
    with pytest.raises(Precondition, match="log has ended") as refused:
        ended.node.write(ended.field("new"), level=level)
    assert refused.value.hint == "run `mesh doctor`"
    assert ended.node.replica.writer.write_barrier() == ENDED
    assert len(ended.node.log()) == before
    # Its authority log has not ended, so it can still invite.
    request = IssueGrant(1, b"\1" * 32, 0, (root_worknode(ended.mesh.id),), 1, 8, 2**46)
    effects, _ = ended.node.replica.issue_grant(request, ended.node.now)
    ended.node.run(effects)
    seen = observer(ended.mesh)
    seen.receive(ended.node.log()[1:])
    assert seen.replica.frontier_hash() == ended.node.replica.frontier_hash()


def test_log_stays_open_one_dead_entry_below_the_limit() -> None:
    ended = EndedLogNode(DEAD_MAX - 1)
    ended.readmit()
    # Its task became invalid along with its grant.
    reply = ended.node.write(Create(root_worknode(ended.mesh.id), "task", shared_key=b"new"))
    assert isinstance(reply, Submitted)
    seen = observer(ended.mesh)
    seen.receive(ended.node.log()[1:])
    assert reply.entry in seen.replica.table.number
    assert seen.replica.state_hash() == ended.node.replica.state_hash()


def test_rows_wait_until_the_log_resumes() -> None:
    ended = EndedLogNode()
    ended.readmit()
    replica = ended.node.replica
    replica.pending.due_ms = ended.node.now.mono_ms
    assert ended.seal() == [] and replica.pending.due_ms is None
    assert replica.counts()["pending"] == 1
    # The branch with the grant to Bob wins, so none of his entries was invalid.
    ended.node.receive([ended.root.pin(ended.granted)])
    assert replica.writer.write_barrier() == ""
    assert replica.pending.due_ms == ended.node.now.mono_ms
    assert ended.seal() and replica.counts()["pending"] == 0
    seen = observer(ended.mesh)
    seen.receive(ended.node.log()[1:])
    assert seen.replica.state_hash() == replica.state_hash()


def test_rows_are_kept_over_a_restart() -> None:
    ended = EndedLogNode()
    ended.readmit()
    ended.node.reload()
    ended.seal()
    assert ended.node.replica.writer.write_barrier() == ENDED
    assert ended.node.replica.counts()["pending"] == 1
    # Start-up rows enter the log once a peer has reported, and only if the log has not ended.
    ended.node.replica.check_heads([None, None])
    ended.node.replica.startup_rows.release()
    ended.seal()
    assert ended.node.replica.counts()["pending"] == 1


def test_nothing_is_due_without_rows_when_the_log_resumes() -> None:
    ended = EndedLogNode()
    ended.node.replica.pending.drop(list(ended.node.replica.pending.rows))
    ended.node.replica.pending.due_ms = None
    ended.node.receive([ended.root.pin(ended.granted)])
    assert ended.node.replica.pending.due_ms is None


def test_writer_with_an_ended_log_reissues_nothing() -> None:
    ended = EndedLogNode()
    ended.readmit()
    replica = ended.node.replica
    own_entries = [e for e in ended.node.log() if e.header.author == ended.bob.author]
    reissue = Reissue(replica.entry_store, replica.writer, WAIT_FOR_ONE, own_entries, frozenset())
    assert not reissue.is_due([b"\2" * 32], ended.node.now)


def nearly_full_member(room: int) -> Node:
    """Return a member whose authority log has space for *room* more entries."""
    mesh = new_mesh(limits=((LIMIT_AUTHORITY_SEQ, 4),))
    root, bob = root_writer(mesh), raw_writer(mesh, "b")
    node = node_of(mesh, bob.signer, [root.grant(bob)])
    for _ in range(4 - room):
        invite(node)
    return node


def invite(node: Node) -> None:
    root_id = root_worknode(node.replica.mesh_id)
    request = IssueGrant(1, b"\1" * 32, 0, (root_id,), 1, 8, 2**46)
    effects, _ = node.replica.issue_grant(request, node.now)
    node.run(effects)


def test_full_authority_log_issues_no_grant_or_pin_and_sessions_use_the_nodes_grant() -> None:
    node = nearly_full_member(0)
    with pytest.raises(Precondition, match="limit of grants and pins"):
        invite(node)
    assert (
        node.replica.writer.write_barrier(LANE_AUTHORITY) == FULL
        and node.replica.writer.write_barrier() == ""
    )
    rows = [PinRow(bytes([number]) * 32, (1, b"\1" * 32), None) for number in range(3)]
    assert node.replica.writer.pin(rows, b"", node.now) == []
    root_id = root_worknode(node.replica.mesh_id)
    reply = node.write(Create(root_id, "task", shared_key=b"t"), session="one")
    assert isinstance(reply, Submitted)
    assert {e.header.lane for e in node.log() if e.id == reply.entry} == {1}
    assert node.replica.writer.session_grants.tip(LANE_AUTHORITY)[0] == 4


def test_last_authority_entry_may_be_of_any_kind(monkeypatch: pytest.MonkeyPatch) -> None:
    invite(nearly_full_member(1))
    node = nearly_full_member(1)
    root_id = root_worknode(node.replica.mesh_id)
    node.write(Create(root_id, "task", shared_key=b"t"), session="one")
    assert node.replica.writer.session_grants.tip(LANE_AUTHORITY)[0] == 4
    # If the rows exceed one pin and only one may be signed, the first rows are pinned.
    monkeypatch.setattr(writer, "PIN_ROWS_MAX", 2)
    node = nearly_full_member(1)
    rows = [PinRow(bytes([number]) * 32, (1, b"\1" * 32), None) for number in range(3)]
    node.run(
        node.replica.writer.pin(rows, node.replica.writer.session_grants.membership(), node.now)
    )
    assert node.replica.writer.session_grants.tip(LANE_AUTHORITY)[0] == 4
