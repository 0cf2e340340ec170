"""
Git support: a worktree for each task, and landing its commits on a target branch.

    workspace ── worktree ──► commit ── remote.publish ──► delivery ── review
                                                                          │
    lander ── remote.fetch ── merge ── check ── remote.push ── accept ◄───┘

The target branch is the record of what has landed. Each landing is one merge commit with a
`Mesh-Task` trailer, pushed without force, and a lander looks for that trailer before it merges. A
crash, a lost push race and a duplicate attempt are therefore all the same case: look again.

A `Remote` moves commits between machines: through a git server (`server`), or as bundles in the
mesh's files (`bundles`). All git work is done by the `git` program.
"""
