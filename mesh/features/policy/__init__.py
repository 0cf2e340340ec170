"""
Policy: rules that a project puts on its tasks.

A *plan* limits which files a task may change. A *gate* is a check that a task must pass before it
is completed. *Quotas* and *budgets* limit a subtree's size and spending. All are stored in the tree
and apply to everything below the item that has them.

`transitions` checks every write against these rules, whichever operation makes it.
"""
