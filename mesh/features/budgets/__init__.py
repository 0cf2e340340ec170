"""
Budgets: limits on what the tasks below an item may spend.

- `budgets` has the operations on budgets and usage.
- `budget_registers` stores a budget, and decides between concurrent edits of a hard one.
- `spending` adds up what has been spent within a budget's period.
- `running_totals` has what runs have used beyond the figures in the log.
- `run_costs` has what the latest runs of each Python handler have used.
- `pruned_spending` has what pruned tasks have spent.
- `charges` finds the costliest tasks, and when an exhausted budget has room again.
- `budget_shares` divides what is left of a hard budget among machines that are apart.
"""
