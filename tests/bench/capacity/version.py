"""The names that differ between this version and the release, for the one that is imported."""

from importlib.util import find_spec
from operator import attrgetter, methodcaller

from mesh.core import inputs

if find_spec("mesh.wire") is None:
    from mesh.api.sdk.work import REPORT_S as BEST_EFFORT_S
    from mesh.engine import hello, wire
    from mesh.engine.engine import Engine, EngineConfig
    from mesh.features.agents.registry import agent_writes
    from mesh.gossip.messages import HaveItem
    from mesh.node.handshake import run_handshake
    from mesh.replica.write import writer

    entry_store, take_new_entries = attrgetter("entry_store"), methodcaller("take_new_entries")
    PROGRESS_LEVEL = inputs.SOFT
else:
    from mesh.api.agents import agent_writes

    from mesh import hellos as hello
    from mesh import wire
    from mesh.engine import Engine, EngineConfig
    from mesh.gossip.messages import Held as HaveItem
    from mesh.node.handshake import shake_hands as run_handshake
    from mesh.replica import writer

    entry_store, take_new_entries = attrgetter("held"), methodcaller("take_fresh")
    # The release has no best-effort call, so every report reaches the node.
    BEST_EFFORT_S = 0.0
    PROGRESS_LEVEL = inputs.LOCAL

__all__ = [
    "BEST_EFFORT_S",
    "PROGRESS_LEVEL",
    "Engine",
    "EngineConfig",
    "HaveItem",
    "agent_writes",
    "entry_store",
    "hello",
    "run_handshake",
    "take_new_entries",
    "wire",
    "writer",
]
