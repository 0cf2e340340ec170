"""
Exclusive tasks and consistency levels.

Most writes need no coordination, so two disconnected agents can start the same task. Where that
would do harm, a subtree names voters, and a majority of them must sign a permit before the claim or
write is valid. `voters` does this for exclusive tasks and `field_writes` for fields, whose
consistency level is set in `levels`. A task with a key cannot be exclusive, so `keyed_tasks`
refuses it where all tasks must be.

The cost is availability: without a majority nothing is decided. `stuck` finds the affected tasks,
`handover` moves tasks to new voters, and `recovery` handles voters that are permanently gone.
`void_claims` asks a person about a task whose holder a revocation has erased.
"""
