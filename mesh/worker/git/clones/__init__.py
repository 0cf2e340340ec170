"""
Running git in a clone, and reading the clone without a worktree.

Workers share a clone with each other and with its user, and the clone's settings can make git run
programs that a task has edited. This package has the locks and the precautions for that. It also
avoids checking files out where git can answer without that.

- Running git: `process` starts the program, and `repository` has a clone's commits, references,
  settings and locks. `project_values` puts the project file's values below git's configuration.
  `references` repairs the worker's references after a crash. `facts` remembers the answers about
  objects.
- Without a worktree: `committed_files` reads a commit's files, in which `parts` finds the
  repository's parts, sources and tests. `merge_tree` merges, and `edited_trees` makes variants of a
  commit on which to try a check.
- Programs that git runs: `hooks` installs the mesh's hooks beside the user's. `configured_hooks`
  finds the hooks that git's configuration names, and `filters` the programs that git runs on files.
"""
