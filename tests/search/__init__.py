"""
The search: short, dense scenarios in virtual time, which look for faults where features meet.

A seed draws a *scenario*: two or three hosts, a few tasks with little programs, some features, and
the times of faults and of people's acts. A scenario is plain JSON, so a failing one can be shrunk.
The handler, the ledger and the checkers are those of `tests.judging`, which the soak uses too.

| Job | Module |
| --- | --- |
| Drawing a scenario | `scenarios` |
| What a person can do | `acts` |
| The settings of the swarm and of its tasks | `features` |
| Playing a scenario | `world`, and `ending` for what follows its last event |
| Shrinking a scenario | `shrinking` |

A feature joins in up to four places:

- A setting is a subclass of `Feature` in a module of `features`.
- A handler's call is a method of `tests.judging.programs.Run`. The feature's `draw` puts it into
  the programs, so that the other seeds keep their scenarios.
- A person's act is a function with `@act`, or an event that `draw` adds.
- Its rule is a checker in `tests.judging.checkers`, with a ledger that it fails in
  `tests/judging/test_checkers.py`.

No seed draws the feature `Batches` by itself. With `--only Batches`, a scenario has many short
tasks, workers with up to twenty jobs, and a provider that refuses requests. Further checkers then
account for every run and every request.

Likewise, `--only Bills` draws a budget that runs out in each of its periods. The totals then say
how many cents were paid while it was short, and how many of them bought nothing.
"""
