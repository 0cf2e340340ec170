"""
What is known of finished work.

- `outcomes` says what is known of a landing, and which flags a task has.
- `discarded_runs` lists the steps that a task has discarded, and finds those that contradict it.
- `repeat_advice` says what avoids a repeated step.
- `unread_messages` lists the messages that a task has not read.
- `account` sums up how a period's tasks landed, and which were flagged or returned. `pruned_work`
  says what it lacks, and `plain_tasks` remembers the tasks of which it has nothing to tell.
- `remarks` extracts the gist of a summary, the agents' assumptions and the reviewers' notes.
- `incident_kinds` declares the flags that need a person, and `incidents` finds the tasks with one.
- `responses` is the guard that records to which incidents a person has responded.
- `commits` finds the task behind a commit.
"""
