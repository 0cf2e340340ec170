"""
The rules of a run, which every worker follows. They do no I/O.

A *run* is one call of a command or handler for a claimed task. A timeout, a lost claim or a failure
must mean the same under `mesh work` as in Python, so the rules are written once. `mesh.worker`
drives them with threads and processes, and `mesh.api.sdk` with async tasks. The node's side is
`mesh.features.runs`.

`attempt` decides when a run must end and what it amounts to, as one of the `outcomes`. When runs
keep failing, `breaker` pauses `mesh work`, and `pacer` slows or pauses a Python loop. `groups`
keeps the failures of tenants and swarms apart, by `group_breakers` and `group_pacers`. `ends` says
what each end is called in reports and telemetry.
"""
