"""
`mesh work`: claim tasks and run a command for each.

`runner` holds the jobs. A job hands each claim to `execution`, which runs the command (`process`)
as the `attempt` state machine directs. The `breaker` decides whether a failure is the worker's own
fault, and `outcome_sender` reports the outcome. `protocols` has the extension points, `shell` runs
checks, and `git` has worktrees and landing.
"""
