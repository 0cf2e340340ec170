"""A mesh with one member's Worknode, and an observer replica that receives bad input."""

from __future__ import annotations

from attrs import define, field

from capability.entry import Entry
from capability.ids import root_worknode
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import RawWriter, add, create, put, raw_writer, root_writer
from tests.mesh.replica.world import Mesh, Node, new_mesh


@define
class Scenario:
    """A mesh in which Bob is a member and has one Worknode with a field and a set."""

    mesh: Mesh = field(factory=new_mesh)
    root: RawWriter = field(init=False)
    bob: RawWriter = field(init=False)
    node: Node = field(init=False)
    task: bytes = field(init=False)
    first: Entry = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.root = root_writer(self.mesh)
        self.bob = raw_writer(self.mesh, "bob")
        self.node = observer(self.mesh)
        creation = create(self.top, own=(self.bob.author, 1))
        self.task = creation.node
        grant = self.root.grant(self.bob)
        self.first = self.bob.data(creation, put(self.task, "f", "good"), add(self.task, "s", "a"))
        self.node.receive([grant, self.first])

    @property
    def top(self) -> bytes:
        return root_worknode(self.mesh.id)

    @property
    def refused(self) -> dict[str, int]:
        return self.node.replica.entry_store.fold.refused

    def assert_no_effect(self, *entries: Entry, reason: str = "") -> None:
        """Check that *entries* leave the state unchanged and count *reason*, also on restart."""
        before = self.node.replica.state_hash()
        self.node.receive(entries)
        assert self.node.replica.state_hash() == before
        if reason:
            assert reason in self.refused
        self.node.reload()
        assert self.node.replica.state_hash() == before

    def assert_violation(self, data: bytes) -> None:
        """Check that *data* is a protocol violation, and that none of it is stored."""
        replica = self.node.replica
        before = replica.state_hash(), replica.counts()
        _, effects, offence = replica.receive([data], self.node.now)
        assert offence and effects == []
        assert (replica.state_hash(), replica.counts()) == before
