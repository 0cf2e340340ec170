"""
Git support: a worktree for each task, and merging its commits into a target branch.

Agents that work at the same time must not change each other's files or the user's checkout, and
another machine may resume, review or land their work. So each task has a branch, each attempt has a
worktree, and work travels as commits.

    workspace ── worktree ──► commit ── remote.publish ──► delivery ── review
                                                                          │
    lander ── remote.fetch ── merge ── check ── remote.push ── accept ◄───┘

A delivery is a finished task's commit; landing is merging it, which a lander does
(`mesh.worker.landing`).

Each subpackage imports only from those listed before it:

- `clones` runs the `git` program, and reads a clone's commits, references and settings.
- `worktrees` creates and prepares the folders in which agents and checks run.
- `branches` keeps a task's work on its branch, measures its change, and writes its landing message.
- `remotes` moves commits between machines: through a git server, or as bundles in the mesh's files.
- `attempts` combines these into the workspace of `mesh work --worktree`.
"""
