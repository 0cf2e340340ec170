"""
Liveness and task distribution, using soft state outside the log.

No scheduler assigns tasks. Every node sees the same backlog, so all would claim the same first
task, and a dead machine would hold its tasks for ever. Nodes therefore tell each other that they
are alive and have idle agents, and divide the tasks by hashing.

Nodes may disagree about this soft state. That can waste work, but never makes replicas diverge.

- Liveness: `heartbeats` decides which members are alive, and `relays` on which links a heartbeat is
  passed on.
- Choosing a task: `offers` lists what a node's agents can claim, including the tasks of an
  unresponsive holder. `selection` divides the best tasks among competing nodes, `head_starts` deals
  out new tasks, and `shares` divides the backlog among machines that are apart. `confirmations`
  detects a competing claim before work starts.
- Asking first: `arbiters` routes a question to the node that decides who may claim a task or start
  below a rate. `askers` knows which nodes take part, `clearances` has an arbiter's decisions, and
  `arbiter_messages` the wire format.
- `referrals` carries a restricted member's questions to a full reader.
- `barriers` exchanges all entries with a majority of the hosts, before a `once` step.
- `hiccups` decides for how long a node that has lost its hub expects it back.
- Regions: `regions` decides which need help. `delegation` gives idle nodes of other regions, the
  *helpers*, a temporary grant on a busy swarm that has opted in.
- Running work: `progress` gossips percentages, and `meters` what the runs below hard budgets have
  used.
"""
