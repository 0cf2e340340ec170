"""
The replicated side of landing. The git commands are in `mesh.worker.git`.

A worker records the target branch (`_land`) and its commits (`_change`) on the task. The task then
stays in the stage `landing` until a lander records the merge (`_landed`) or rejects the commit. Any
member can write these registers, so `records` validates them before they reach a command line.
"""
