"""
The rules of a run, which every worker follows. They do no I/O.

A *run* is one call of a command or handler for a claimed task. `attempt` decides when it must end
and what it amounts to, as one of the `outcomes`. `mesh.worker` drives it with threads and
processes, and `mesh.api.sdk` with tasks. When runs keep failing, `breaker` pauses `mesh work`, and
`pacer` slows or pauses a Python loop.
The node's side is `mesh.features.runs`.
"""
