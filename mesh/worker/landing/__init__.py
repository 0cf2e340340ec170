"""
The lander: it carries out the decisions of `mesh.worker.queue` with the plumbing of `git`.

The target branch is the record of what has landed. Each landing is one commit with a `Mesh-Task`
trailer, pushed without force, and a lander looks for that trailer before it merges. A crash, a lost
push race and a duplicate attempt are therefore all handled by looking again.
"""
