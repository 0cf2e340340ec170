"""
Automation: triggers, escalations, and the controllers that run them on every node.

There is no central scheduler. A controller (`control`) reads the replica and the time, and returns
the writes that are due. Their ids and timestamps are derived from the cause, so two nodes that fire
the same trigger, even during a partition, create the same items. Nodes take turns, so usually only
one acts.

- Triggers: `trigger` reads one from its item, and decides which settings to trust. `triggers` finds
  the due firings, `effects` builds their writes, and `due` says which of those are lacking. `cron`
  evaluates schedules in a time zone, and `pruned_activity` keeps an idle trigger from firing again
  after a pruning. `stages` finds and dates the changes of a stage that no write to its task shows.
  `failures` says when a handler's `on_failure` is due, and `goals` which goals an executive checks.
- Escalations: `escalations` decides who is told of stuck work, and when.
- Shared parts: `controllers` lists the controllers for the node and the simulator. `agenda` orders
  the items to evaluate, and `conditions` evaluates conditions on them.
"""
