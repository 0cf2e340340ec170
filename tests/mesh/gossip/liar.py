"""One reconciler, whose peer sends whatever the test chooses."""

from __future__ import annotations

from capability.frontier import FrontierRow
from mesh.core.effects import Effect, Log, Send
from mesh.core.inputs import Now
from mesh.engine.wire import Unknown, decode_message, encode_message
from mesh.gossip.messages import Message, Rows
from mesh.gossip.reconcile import Reconcile
from tests.mesh.gossip.world import FakeReplica, name

ROOT = b"r" * 32
AUTHOR = name("author")
PEER = name("b")


def sent(effects: list[Effect]) -> list[Message]:
    found = []
    for effect in effects:
        if isinstance(effect, Send):
            message = decode_message(effect.data, size_max=1 << 20)
            assert not isinstance(message, Unknown)
            found.append(message)
    return found


def logged(effects: list[Effect]) -> list[str]:
    return [effect.event for effect in effects if isinstance(effect, Log)]


def ready(replica: FakeReplica) -> tuple[Reconcile, int]:
    """Return a state machine that has started a comparison on link 1, and its number."""
    machine = Reconcile(name("a"), replica, encode_message)
    (rows,) = sent(machine.link_ready(1, PEER, ROOT, ROOT, Now(0, 0)))
    assert isinstance(rows, Rows)
    return machine, rows.exchange


def lie(index: int, seq: int = 2**62) -> FrontierRow:
    return FrontierRow(name(f"lie{index:06}"), 1, seq, ROOT, b"")
