"""
Liveness and task distribution, using soft state outside the log.

`heartbeats` tell each node which members are alive, their regions and their idle agents. From that,
`offers`, `selection`, `head_starts` and `regions` choose tasks so that nodes rarely claim the same
one, and tasks with an unresponsive holder become claimable again. `confirmations` detects a
competing claim before work starts, `progress` gossips percentages, and `delegation` gives idle
nodes of other regions, the *helpers*, a temporary grant on a busy swarm that has opted in.

Nodes may disagree about this soft state. That can waste work, but never makes replicas diverge.
"""
