"""
What people read about unattended work: why tasks wait, and how they landed.

A person who returns to unattended work must see quickly what needs them, and which results to
trust. So waits are grouped by cause: twenty tasks behind one refused login are one line and one
alert. Waits and outcomes are derived on read. `handlers` adds them to the commands `show`, `why`,
`diff`, `report`, `inbox` and `audit`, whose other parts are in lower features.

Why tasks wait:

- `waits` explains one task, and gives the next step.
- `untaken` says why no running worker takes a ready task.
- `unserved_swarms` finds the swarms without a worker and the frozen workers, and their alerts.
- `takeovers` says when another machine may take over the task of a silent one.
- `majorities` says whether this node reaches most of each swarm's hosts.
- `survey` finds which tasks hold up which.
- `causes` groups the waits, and decides which causes raise an alert.
- `result_waits` tells a program why the tasks that it awaits have not ended.

How far the work is:

- `work` counts the tasks that are done, wait for a person, or are unfinished.
- `queues` shows each merge queue and the state of its target.
- `batches` shows each batch's counts, pace, cost and failures.
- `swarm_summary` shows a swarm's workers, queue, errors and run times.
- `tenants` shows one tenant, and why its tasks wait. `tenant_rows` sums up a swarm's tenants.
- `handler_rows` counts an app's open tasks by their handlers.
- `ready_times` says since when a task has been ready.
- `failure_groups` groups a batch's or swarm's failures by cause, and `overdue_runs` finds runs that
  hang.
- `part_views` shows a restarted task with its current part.
- `step_views` lists a task's steps and the children of its maps.

Finished work:

- `outcomes` says what is known of a landing, and which flags a task has.
- `discarded_runs` lists the steps that a task has discarded, and finds those that contradict it.
- `repeat_advice` says what avoids a repeated step.
- `account` sums up how a period's tasks landed, and which were flagged or returned.
- `plain_tasks` remembers the tasks of which the account has nothing to tell.
- `remarks` extracts the gist of a summary, the agents' assumptions and the reviewers' notes.
- `incident_kinds` declares the flags that need a person, and `incidents` finds the tasks with one.
- `responses` is the guard that records to which incidents a person has responded.
- `archived_work` lists the open tasks that an archiving has hidden without having seen them.
- `late_writes` lists the stubs that a person has yet to look at.
- `commits` finds the task behind a commit.

Problems of machines and of the mesh:

- `mesh_problems` declares each of these once, for the report, the warnings and the alerts.
- `warnings` collects what `mesh health`, `mesh doctor` and `mesh setup` warn of.
- `setup_needed` publishes and lists what is amiss in each machine's set-up.
- `clocks` names the machines whose clocks differ by over a minute.
- `slowed_workers` lists the Python workers that a rate limit has slowed.
- `suspended_triggers` names the triggers that have stopped firing.
- `reused_tickets` finds the ordinary tickets with which two machines have joined.
- `late_machines` finds the machines that have joined with a reusable ticket after its revocation.
- `revoked_members` finds the revoked members that still have access, or still count as voters.
- `foreign_links` names the author of a `blocks` link who may not write what it blocks.

`page_context` tells the web UI which controls and views apply, and `swarm_list` fills its sidebar.

A report also says what it may lack: other machines' latest writes (`staleness`), and work that has
been pruned (`pruned_work`).
"""
