"""
The history of a task: what has followed its claims, as facts that are only ever added.

A register keeps its last write, so a machine that knew less could overwrite one that knew more.
Deliveries, verdicts, returns, landings and people's decisions are therefore appended to hidden
logs. Each fact names the delivery that it is about, and how much of the history its author had
seen. A fact ends or lifts only what it has seen; clocks only break ties.

- `facts` is the format, and `legacy` derives facts from the entries that have none.
- `history` is the one reader, and `writer` the one writer.
- `mirror` brings `status` and the registers, which released nodes read, back in line after a race.

Source: docs/internals/history.md.
"""
