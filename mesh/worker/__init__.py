"""
`mesh work`: claim tasks and run a command for each.

`runner` holds the jobs. A job hands each claim to `execution`, which runs the command (`process`)
as the rules of `mesh.runs` direct, and `outcome_sender` reports the outcome. `protocols` has the
extension points, `shell` runs checks, and `git` has worktrees and landing.
"""
