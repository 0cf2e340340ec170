"""
Agents: who is calling, what it may do, and what it has claimed.

A signature names only a node, but many agents work through one node. So a caller is identified by
its node and its session, and the id of its agent item is derived from those two. Every replica can
thus tell which agent made a claim. Most other features build on this package.

Identity:

- `registry` gives each session an agent item, and reads and writes each node's profile.
- `live_record` derives an agent's status and current task, so that they cost no writes.
- `publishers` finds the members that have set a field of their profile.
- `principals` resolves a name to a node, an agent or a ticket.
- `authority` tells what the caller's grants allow, and whether the caller is a person.
- `approvers` names the members whose yes counts where a confirmation needs an approver.
- `places` decides who has APPROVE where a moved task is, and which yeses survive a move.
- `assignment` decides under which names a task counts as the caller's.

What agents have done on a task:

- `claim_views` shows who holds a task, its results, and what became of the caller's claim.
- `attempts` lists a task's attempts with their outcomes. `run_ends` records why one was released.
- `attempt_notes` stores what each attempt has reported, and derives the task's summary.
- `questions` stores questions and answers, and decides to which questions an answer applies.
- `usage` stores the tokens, cost and time of each attempt, and decides whose reports count.
- `prices` estimates the cost of a run that has not reported all of it.
- `agent_sessions` lists the conversations that this machine keeps, and deletes old ones.
"""
