"""
Problems of machines and of the mesh.

- `mesh_problems` declares each of these once, for the report, the warnings and the alerts.
- `warnings` collects what `mesh health`, `mesh doctor` and `mesh setup` warn of.
- `unserved_swarms` finds the swarms without a worker and the frozen workers, and their alerts.
- `snoozing_tasks` finds the swarms whose tasks only snooze.
- `drifting_goals` finds the goals that have left their plan, or that the executive has paused.
- `majorities` says whether this node reaches most of each swarm's hosts.
- `setup_needed` publishes and lists what is amiss in each machine's set-up.
- `allowances` publishes and lists each machine's allowances and usage limits.
- `clocks` names the machines whose clocks differ by over a minute.
- `slowed_workers` lists the Python workers that a rate limit has slowed.
- `suspended_triggers` names the triggers that have stopped firing.
- `reused_tickets` finds the ordinary tickets with which two machines have joined.
- `crossed_borders` names the moves across the border of a restricted member's subtree.
- `undone_writes` names the writes that members who stay have lost to a revocation.
- `late_machines` finds the machines that have joined with a reusable ticket after its revocation.
- `revoked_members` finds the revoked members that still have access, or still count as voters.
"""
