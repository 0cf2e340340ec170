"""
The node's side of runs, the same for `mesh work` and the SDK's loops.

Idle jobs wait in `worker_queue`. While a task runs, `running_tasks` watches its claim, `run_stops`
says whether it must stop, and `metering` counts what it spends. `attempt_end` records the outcome,
and `claim_reaper` ends the claims of a worker that has died. `loops` offers all this to a session
that holds many tasks, and `steps` stores what its runs have finished.
`takers` and `paused_workers` know the workers of every machine.
"""
