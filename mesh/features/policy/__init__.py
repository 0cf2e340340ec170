"""
Policy: rules that a project puts on its tasks.

A *plan* limits which files a task may change. A *gate* is a condition that a task must meet before
it is completed. *Quotas* and *budgets* limit a subtree's size and spending. All are stored in the
tree and apply to everything below the Worknode that has them.

`transitions` is the guard that holds every write to these rules, whichever operation makes it.
"""
