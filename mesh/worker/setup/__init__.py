"""
What `mesh setup` finds out about a repository.

Workers need to know how a repository is installed and checked, and its files usually say so
already. This package proposes the settings from the files of one commit, without running any of
them. A proposal is only a guess, so `mesh setup` then runs it as a lander will.

- What exists: `server` finds the remote, the target and its protection. `source` chooses between
  the target's project file and the user's edit.
- The proposal: `proposal` derives the set-up command, the check and the hosts, with `python` and
  `javascript` for those toolchains. `files` defines what a toolchain proposes.
- Additions: `survey` adds the tests of the repository's other parts, and the steps that `ci` reads.
  `steps` decides which commands a check can have, after `shell_lists` has split them. `omissions`
  says what is left out, and why.
- The trial run: `diagnosis` explains a failure, and `dropped` remembers the additions that failed.
  `by_products` finds the generated files that would land with every task.
- The agent: `login` makes one request to it, and `draft` asks it for a better proposal.
"""
