"""
The options of `mesh work` and `mesh land`. The worker itself is in `mesh.worker`.

A worker's settings come from its command line, git's configuration and the project file, and the
two commands share many of them. This package turns them into the objects that `mesh.worker` takes.

- Options: `setting_options` generates them from the table of settings. `agent_options`,
  `git_options`, `forge_options` and `sandbox_options` interpret those for the coding agent with
  its models and fallbacks, worktrees and landing, pull requests, and confinement.
- Defaults: `bare` decides what `mesh work` does without a command or an agent. `shown_settings`
  shows each value and its source for `--dry-run`.
- Running: `lifecycle` has what happens before the first claim and at the exit, and `following`
  makes both commands follow the project file. `lost_variables` finds the shell's variables that a
  service would lack.
"""
