"""
Who may start which task, and the claim that records the start.

The backlog knows what keeps a task from everyone, but much depends on the caller, such as
permissions and assignment. Every offer goes through one eligibility rule, so that a listing and a
worker agree on what may start. The rule sees only the local replica;
`mesh.worknode.state.task_state` chooses the winner of concurrent claims.

From an offer to a claim:

- `eligibility` decides whether this caller may start this task now, and if not, why.
- `ready` lists and counts the tasks that can start, and explains the others.
- `refusals` remembers the tasks that a worker cannot take, so that its searches skip them.
- `search` selects the tasks that a caller is to claim next, and `best_claims` claims them together.
- `claims` writes, confirms, renews and releases a claim.
- `arbitration` asks the task's arbiter before a claim is written.
- `referrals` asks a full reader about what a restricted member cannot see.
- `progress` records a holder's progress, and lists the agents that are at work.

Particular rules:

- `hard_budgets` decides whether a task may start below a hard budget, and whether it is costly.
- `reserves` starts a Python run only if it and the running ones can finish within their budgets.
- `precedence` lets a costly task wait for cheaper work, and a stopped task for the machine that has
  its conversation.
- `rates` decides whether a rate has room, and how much of that room one node may take at once.
- `tenant_rests` says for how long workers pass over a tenant that is at its budget or rate.
- `hiccups` decides which tasks a loop leaves alone while its node's hub is away.
- `parked_claims` holds back a task whose claim is parked, because two clocks differ.
- `once_waits` holds back a task whose `once` step would wait on this node.
- `stacking` decides whether a task may start on prerequisites that have not landed.
- `delegation` lets idle nodes of other regions help a swarm that has opted in, and `regions` counts
  each region's nodes, agents and tasks.
"""
