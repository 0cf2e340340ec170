"""
The history of a task: what has followed its claims, as facts that are only ever added.

A register keeps its last write, so a machine that knew less could overwrite one that knew more.
Deliveries, verdicts, returns, landings and people's decisions are therefore appended to hidden
logs. Each fact records how much of the history its author had seen. Machines that have met hold
the same facts, and derive the same outcome from them:

1. A fact stands until another one ends it. `endings.ENDINGS` lists what ends what. Most facts end
   only what their authors had seen.
2. Reopening a completed task begins a new *round*. Deliveries and completions that had not seen
   the reopening belong to an earlier round, and no longer count.
3. The task is done if a completion stands. Otherwise it is cancelled if a cancellation stands.
   Otherwise it waits with its current delivery, if it has one, or for an agent.
4. A person's decision that finished work had missed becomes a flag: `History.overridden`.

For example, you cancel a task offline while a server lands it. Neither fact ends the other, so the
task is done, and is flagged as done in spite of your cancellation.

Clocks only break ties, such as which of two rival deliveries is the current one.

- `facts` has the kinds of fact, `endings` the table, and `deliveries` approvals and holds.
- `history` is the one reader, and `status` turns its answers into a status.
- `writer` is the one writer, and `encoding` the stored form.
- `legacy` derives facts from entries that have none.
- `mirror` brings `status` and the registers back in line after a race.

What the history refers to, and what follows from it:

- `delivery` names the fields that show the outcome, and `stage` says where a task is.
- `obstacles` has the reasons why a task cannot start.
- `gates` finds the gates above a task, and `goals` has the stored form of a breakdown.
- `review_claims` knows which claims were made to review or land, and so are not runs.
- `duplicates` says whether two agents worked on a task at the same time.
- `cancellation` lists the decisions in spite of which a task is done.
- `markers` has the items below a task that are no work, such as the one that a restart adds.

Source: docs/development/history.md.
"""
