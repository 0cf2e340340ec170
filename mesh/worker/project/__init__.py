"""
The settings of workers and landers, and the project file that proposes them.

All clones should build and check a repository in the same way, so the settings are in a committed
file, `.mesh/project.toml`. But a task can edit that file, and must not widen its own sandbox that
way. A clone therefore uses only the values that are recorded in its git directory.

- Settings: `setting` defines what one is, and `table` declares each once. `clone` resolves a
  setting from git's configuration, the recorded values and the default, in that order.
- The file: `file` reads and writes it, and `validation` has the rules for its texts. `acceptance`
  records its values in a clone.
- A changed file: `changes` decides what a clone follows by itself, and what waits for `mesh setup`.
  `follower` watches the target's file, and `reconfiguration` gives the new values to a running
  worker or lander.
"""
