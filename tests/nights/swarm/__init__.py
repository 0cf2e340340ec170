"""
Nights of Python swarms: the real SDK with many jobs, judged from outside.

`draw` turns a seed into machines, workers and batches, and `night` runs them. `programs` are a
user's programs, whose handlers call a mock provider. They and `people` write the `ledger`, by which
`invariants` judges the night. `seams` gives each program a process and a socket to its node.
"""
