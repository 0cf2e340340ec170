"""
The rules of a run, which every worker follows. They do no I/O.

A *run* is one call of a command or handler for a claimed task. `attempt` decides when it must end
and what it amounts to, as one of the `outcomes`. `breaker` pauses a worker whose runs fail through
its own fault. `mesh.worker` drives both with threads and processes, and `mesh.api.sdk` with tasks.
The node's side is `mesh.features.runs`.
"""
