"""
The materialized tree: what a replica's valid operations amount to, and how it is read.

Nodes receive operations in different orders and run different versions, yet must agree on every
field and on who holds each task. So the state is a function of the set of valid operations, and
answers such as a task's stage are derived from that state. Nothing here does I/O or reads a clock.

Everything in a mesh is an item (`Worknode`): a project, a task, an agent. Its record has a *cell*
for each field, keyed by (namespace, name, CRDT type). Applying operations needs no schema, so a
node stores and replicates kinds that it does not know. Schemas matter only where user input becomes
writes, and where cells become an item's JSON document, its *view*. A task's claims and results are
not cells: they are replayed in a total order.

The store:

- `store`: applying operations, to one `record` per item.
- `origins`: where each item was created, which decides the grants that cover it.
- `statehash`: the hash by which two replicas compare their states.
- `folders` and `node_profile`: the system folders, and the item in which a node describes itself.

Writing fields:

- `schema` and `kinds`: the fields of a kind, and the built-in and user-defined kinds.
- `compose`: from a request's values to writes. Only this file enforces schemas.
- `parsing`: what a field of each type accepts, with `dates` for dates as people type them and
  `fuzzy_match` for choices and priorities.
- `text`: the syntax of ids, instants, durations and decimals.
- `text_versions`: how concurrent edits of a long text merge.
- `levels`: which consistency level applies to a field. `contention` counts concurrent writes for
  the level `auto`.
- `voters` and `roles`: the voters of a subtree, and the permissions of a role.

Reading and finding items:

- `reading`: a field's value, including buffered writes.
- `view`: an item's view. `bookkeeping` lists the hidden fields that events leave out.
- `names` and `resolve`: an item's short id and path, and which item a given text means.
- `predicate`: the conditions of `--where`.

Which tasks can start:

- `backlog`: the ready tasks in order. `task` has the facts that it keeps of each item.
- `tenants` and `tenant_queues`: the child swarms of a swarm with many customers, and their turns.
- `locks`: which of the sibling tasks with one lock may go on.
- `urgency`: how waiting and due dates raise a priority.
- `obstacles`: the reasons why a task cannot start.
- `merged_tasks`: what a task waits for if it depends on a duplicate.
- `step_order`: what a step of an imported plan waits for if the one before it is skipped.
- `stops`: what pauses, the brake and questions bar, and how they are lifted. `cancelled_swarms`
  stores the stop of a cancelled swarm.
- `markers`: items below a task that are no work, such as the one that a restart adds.

Claims and runs:

- `task_state`: which of several claims wins, and which result counts.
- `review_claims`: which claims were made to review or land, and so are not runs.
- `duplicates`: whether two agents worked on a task at the same time.
- `inputs` and `batches`: a task's input, and the `m.map` to which the task belongs.
- `steps`: stored steps, and the line that a run continues.
- `once` and `host_lists`: when a step that runs at most once may be called, and who decides that.
- `counterparts` and `lost_tickets`: whose tickets such a step also reads, and when their absence
  proves nothing.
- `mailbox` and `suspension`: the messages of `m.send`, and what a task's handler waits for.
- `parts` and `part_mailboxes`: the subtasks in which a task goes on after `task.restart`, and their
  messages.
- `made_tasks`: the items that a task's runs have created, and will look for again.
- `endings` and `outliving`: what is left of an ended task, and the runs that outlive their claims.
- `overlaps`: which task of a schedule without overlaps has the turn.
- `task_messages`: the messages of `mesh tell` for a task.
- `error_fingerprint`: whether two messages describe the same error.

From a delivery to completion:

- `lifecycle`: a task's history, which decides races between deliveries, verdicts and people's
  decisions. `delivery` names the fields that show the outcome.
- `stage`: where a task is, from waiting to done.
- `gates` and `approval`: the gates above a task, and the approvals that a completed task lacks.
- `goals` and `follow_ups`: how breakdowns and proposed work are stored.

Work that missed a person's decision:

- `cancellation`: the decisions in spite of which a task is done.
- `withdrawals`: work that was finished although it was archived, or its project cancelled.

Files:

- `files`: what the log knows of a file. `file_index` finds those records by content.
- `result_logs`: the attempt logs that only repeat a result, and so are not stored twice.

Removed data:

- `redaction` and `erasure`: hiding a secret in every view, and overwriting its bytes.
- `pruned`: what is still known of pruned items, and their stubs.

Memory and speed in a large tree:

- `record_cache`: which records are objects, and which are packed into bytes.
- `pages` and `page_store`: the batches of records in a snapshot, and the pages that stay on disk.
- `finished_tasks` and `origin_index`: finding *evicted* records, and origins, in those pages.
- `unfinished`: walking a subtree without reading evicted records.
- `siblings` and `families`: the cached order of a parent's children, and those that are not tasks.
- `routine`: the plain items of a batch, which need few rules and concern few services.
- `inheritance`: the cached ancestors of a parent, and the rules that its children inherit.
- `change_feed`: how a cache learns which items have changed, or that the store was replaced.
"""
