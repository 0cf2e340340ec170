"""
Creating and preparing the folders in which agents and checks run.

A new worktree lacks the dependencies and the untracked settings that a command needs, and making
one for every run is slow. This package supplies those files and reuses what it can, without
trusting what an earlier command could have changed.

- Creating: `worktree` adds and removes worktrees, and merges in them. `case_twins` finds the
  tracked names that are one file where case is ignored.
- Preparing: `preparation` readies a worktree for a command, a check or a gate. `copies` brings in
  the files of the setting `copy`, and `local_files` the uncommitted settings of coding agents.
  `path_caches` removes what Python's tools remember of an earlier check at the same path.
- Reusing: `spares` keeps the tracked files of a removed worktree. `environments` decides when an
  agent gets a check's installed files instead of a set-up, and `installed_files` stores those
  files.
"""
