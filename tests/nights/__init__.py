"""
Simulated nights: real `mesh work` and `mesh land` commands on two machines, under seeded faults.

The commands, both nodes and git are real, and run in this process on one virtual clock. The agent,
the check, the people, the network and the forge are scripted. A night has a few kinds of fault at
first, and then a calm period in which all work must finish.

`draw` turns a seed into options and tasks, and `night` runs them. `virtual` has the clock and the
processes, `nodes` the mesh, `world` the machines, and `seams` the places at which a command meets
the scripted world: `programs`, `people`, `forge` and `faults`. `invariants` judges the night.
`reviews` adds an agent that reviews, and judges the check that comes before a wait.
`goals` adds a goal, with its planner and judge.
"""
