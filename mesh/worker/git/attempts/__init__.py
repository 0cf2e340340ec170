"""
One attempt in a worktree, from its first commit to its delivery.

An attempt may have to build on more than the target: on an earlier attempt, on prerequisites that
have not landed, or on a pull request that people have changed. This package puts that work into the
worktree, and commits what the run adds.

`workspace` gives each attempt its worktree, and `start` decides from which commit it starts and
what is merged in. `checkout` makes the commit that ends the attempt. Meanwhile, `checkpoints`
publishes unfinished work, so that another machine can resume it. `mesh.worker.execution` decides
when to ask for a checkpoint, and `checkpoints` spaces out the pushes.

`revert` makes the commit that takes a landing back. `pull_branch` detects that people have replaced
or merged a pull request's branch, and `stack` merges stacked pull requests even if the history
below was rewritten.
"""
