"""
Git support: a worktree for each task, and merging its commits into a target branch.

    workspace ── worktree ──► commit ── remote.publish ──► delivery ── review
                                                                          │
    lander ── remote.fetch ── merge ── check ── remote.push ── accept ◄───┘

A delivery is a finished task's commit; landing is merging it, which a lander does. The target
branch is the record of what has landed. Each landing is one merge commit with a `Mesh-Task`
trailer, pushed without force, and a lander looks for that trailer before it merges. A crash, a lost
push race and a duplicate attempt are therefore all handled by looking again.

A `Remote` moves commits between machines: through a git server (`server`), or as bundles in the
mesh's files (`bundles`). All git work is done by the `git` program.
"""
