"""
Read-only views of the tree: lists, search, the board, reports, SQL and export.

A query must work offline, and must not stall the node however large the tree is. So queries read
the local replica and its index, and never contact peers. Those that visit many items yield to other
calls at intervals.

Lists:

- `listing` has `mesh list`, `mesh search` and `mesh tree`, with their filters and sort orders.
- `stage_words` decides which stages a word in a filter selects.
- `saved_views` stores named queries as items, which makes them available to every member.
- `board` groups tasks into columns.
- `status_counts` counts tasks by their status.
- `dependency_graph` returns a subtree's dependencies, and counts the tasks that each task blocks.
- `activity` summarizes the end of the log, for `mesh log`.
- `subtree_tasks` gives other queries the open tasks of a subtree.

The figures of reports, which `mesh.features.reporting` extends:

- `reports` counts a subtree for `mesh report`, and parses the start of a period.
- `work_totals` adds tasks up by stage, machine and model. Checks add cost, but are not counted as
  tasks.
- `period_summary` has a period's outcomes, usage and time series.
- `latest` keeps the many tasks of a batch from displacing the others in a list.
- `durations` predicts a task's duration from its siblings.

`export` writes a subtree as JSON Lines, CSV or Markdown. `sql` copies the tree into plain tables,
and `sql_process` runs one query on that copy, with limited memory and time.
"""
