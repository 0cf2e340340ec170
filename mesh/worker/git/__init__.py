"""
Git support: a worktree for each task, and merging its commits into a target branch.

    workspace ── worktree ──► commit ── remote.publish ──► delivery ── review
                                                                          │
    lander ── remote.fetch ── merge ── check ── remote.push ── accept ◄───┘

A delivery is a finished task's commit; landing is merging it, which a lander does
(`mesh.worker.landing`).

A `Remote` moves commits between machines: through a git server (`server`), or as bundles in the
mesh's files (`bundles`). All git work is done by the `git` program.
"""
