"""
Operation handlers and background services, one package per feature.

A replica accepts any write that a grant covers. The features decide which writes a command amounts
to, and which further rules apply, such as gates and budgets. A *handler* reads the local replica
and writes with `Context.submit`. All interfaces call the same handlers, so the rules hold for each
of them. To find the handler of a command, look up its spec in `mesh.operations.specs`.
`mesh.api.background` lists the services. `.importlinter` says which feature may import which.

Items and tasks:

- `tree` creates, shows and changes items of any kind.
- `agents` identifies the caller, and reads a task's claims, attempts and usage.
- `tasks` offers, claims, finishes and reviews tasks, and breaks goals down.
- `policy` has plans, gates, rates and quotas, and `budgets` limits what tasks spend.
- `splits` decides what runs while machines are apart.
- `voting` obtains a majority for exclusive tasks and for certain field writes.
- `runs` gives tasks to workers, and tells a worker when a run must stop.
- `streams` reads what the runs of a task emit.
- `landing` has the merge queue, and the records of pull requests and reverts.
- `automation` has triggers, escalations and questions to people.

What agents work with:

- `coding_agents` gives a coding agent its context.
- `memory` has decisions, known errors, notes and messages.
- `files` has attachments and the logs of attempts.
- `imports` takes tasks over from lists and other trackers.

Reading the tree:

- `index` maintains the SQLite index for queries that span finished tasks.
- `query` lists, searches, counts and exports items.
- `reporting` explains why tasks wait, and how they landed.
- `events` streams changes to subscribers.

Running a mesh:

- `cluster` lets members join and leave.
- `access` has roles, grants, revocation and the audit trail.
- `monitoring` has metrics, health checks and alerts.
- `processes` supervises the programs of `mesh spawn`.
- `backup` makes backups and snapshots.
- `pruning` removes old finished work.
"""
