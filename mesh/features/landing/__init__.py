"""
The replicated side of landing: what workers and landers record on tasks. Git is in `cli.git`.

A worker records the target (`_land`) and its commits (`_change`). The task rules then hold the
delivery in the stage `landing` until a lander records the merge (`_landed`) or rejects it. Any
member can write these registers, so `records` validates them before they reach a command line.
"""
