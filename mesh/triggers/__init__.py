"""
Automation: triggers, escalations, and the controllers that run them on every node.

There is no central scheduler. A controller (`control`) reads the replica and the time, and returns
the writes that are due. Their ids and timestamps are derived from the cause, so two nodes that fire
the same trigger, even during a partition, create the same items. Nodes take turns, so usually only
one acts.

`triggers` finds the due firings, `effects` builds their writes, `cron` evaluates cron schedules,
and `escalations` notifies people.
"""
