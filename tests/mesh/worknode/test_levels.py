"""Resolving a field's consistency level, and choosing among several decisions."""

from __future__ import annotations

from capability.decision import Decision, register_id, statement
from capability.keys import SeedSigner
from capability.ops import NS_CONFIG, NS_PLAIN
from capability.permit import Voters
from crdt.cells import REGISTER, dot
from crdt.codec import encode
from mesh.worknode.state.record import Creation
from mesh.worknode.state.store import Origin, Store
from mesh.worknode.system.levels import (
    DECISIONS,
    LEVEL_PREFIX,
    Level,
    decided_values,
    latest_index,
    level_of,
    levels_for,
)

ROOT, TEAM, SHOP = b"r" * 16, b"t" * 16, b"s" * 16
OLD, NEW = SeedSigner(b"o" * 32), SeedSigner(b"n" * 32)
GROUPS = tuple(Voters(signer.public[:16], (signer.public,)).encode() for signer in (OLD, NEW))


class Mesh:
    """A store with a shop below a team, written one entry at a time."""

    def __init__(self) -> None:
        self.store = Store(ROOT, order=lambda n: (b"", n, b""), dot_id=lambda at: at.to_bytes(8))
        self.n = 0
        for node, parent, kind in ((TEAM, ROOT, "folder"), (SHOP, TEAM, "project")):
            self.store.add_origin(node, Origin(parent, 0, b""))
            self.store.create(node, self.next(), Creation(kind, 1, 0, b"", self.n))

    def next(self) -> int:
        self.n += 1
        return dot(self.n, 0)

    def set_level(self, node: bytes, name: str, level: Level) -> None:
        cell = (NS_CONFIG, LEVEL_PREFIX + name, REGISTER)
        self.store.put(node, cell, self.n, self.next(), level.to_value())

    def decide(self, signer: SeedSigner, index: int, value: str) -> None:
        register = register_id(signer.public[:16], SHOP, NS_PLAIN, "live")
        signature = signer.sign(statement(register, index, encode(value)))
        decision = Decision(NS_PLAIN, "live", value, index, ((signer.public, signature),))
        self.store.add(SHOP, DECISIONS, self.n, self.next(), decision.encode())

    def decided_value(self) -> object:
        return decided_values(self.store, SHOP).get((NS_PLAIN, "live"))


def test_nearest_ancestor_wins_and_then_the_kind() -> None:
    mesh = Mesh()
    assert level_of(mesh.store, SHOP, "live") is None
    for node, name, configured, now in (
        (ROOT, "project.live", "consensus", "consensus"),
        (TEAM, "live", "eventual", "eventual"),
        (TEAM, "project.live", "local", "local"),
        (TEAM, "task.live", "auto", "local"),
        (ROOT, "count", "local", "local"),
    ):
        mesh.set_level(node, name, Level(configured, node))  # type: ignore[arg-type]
        level = level_of(mesh.store, SHOP, "live")
        assert level is not None and level.name == now
    levels = levels_for(mesh.store, SHOP, "project")
    assert {name: level.name for name, level in levels.items()} == {
        "count": "local",
        "live": "local",
    }


def test_new_voters_continue_from_the_previous_decisions() -> None:
    mesh = Mesh()
    mesh.set_level(ROOT, "live", Level("consensus", ROOT, GROUPS[:1]))
    for index, value in ((9, "b"), (3, "a")):
        mesh.decide(OLD, index, value)
        assert mesh.decided_value() == "b"
    mesh.decide(NEW, 11, "forged")
    assert mesh.decided_value() == "b", "nobody has named them yet"
    mesh = Mesh()
    mesh.set_level(ROOT, "live", Level("consensus", ROOT, GROUPS))
    mesh.decide(OLD, 9, "b")
    level = level_of(mesh.store, SHOP, "live")
    assert level is not None and mesh.decided_value() == "b"
    assert latest_index(mesh.store, SHOP, level, NS_PLAIN, "live") == 0, (
        "it is the first for the new ones"
    )
    mesh.decide(NEW, 2, "c")
    mesh.decide(OLD, 10, "late")
    assert mesh.decided_value() == "c"
    assert latest_index(mesh.store, SHOP, level, NS_PLAIN, "live") == 2
    mesh.set_level(ROOT, "live", Level("auto", ROOT, GROUPS))
    assert mesh.decided_value() is None, "the register tells it"
