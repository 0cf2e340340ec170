"""
`mesh setup` for a repository: make a plan, ask, act, and try the result.

A wrong check or a missing login would otherwise show only when nobody is watching. So the command
shows what it would do, and then tries what a worker and its lander will do first.
`mesh.worker.setup` proposes the settings.

`plan` works out the changes without making them, and `run` carries them out once the user has
answered the `questions`. `project` finds or creates the project for the repository's tasks, and
`unattended` lets that project work without a person.

`trial` is the trial run, in the worktree and sandbox that `checking` builds, and `refinement`
improves the settings afterwards. `removal` undoes the set-up.
"""
