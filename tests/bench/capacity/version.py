"""The names that differ between this version and the release, for the one that is imported."""

from importlib.util import find_spec

from mesh.core import inputs

if find_spec("mesh.wire") is None:
    from mesh.api.sdk.work import REPORT_S as BEST_EFFORT_S
    from mesh.engine import hello, wire
    from mesh.engine.engine import Engine, EngineConfig
    from mesh.features.agents.registry import agent_writes
    from mesh.replica.write import writer

    PROGRESS_LEVEL = inputs.SOFT
else:
    from mesh.api.agents import agent_writes

    from mesh import hellos as hello
    from mesh import wire
    from mesh.engine import Engine, EngineConfig
    from mesh.replica import writer

    # The release has no best-effort call, so every report reaches the node.
    BEST_EFFORT_S = 0.0
    PROGRESS_LEVEL = inputs.LOCAL

__all__ = [
    "BEST_EFFORT_S",
    "PROGRESS_LEVEL",
    "Engine",
    "EngineConfig",
    "agent_writes",
    "hello",
    "wire",
    "writer",
]
