"""
Whole items: from a request's values to writes, and from cells to a view.

- `schema` and `kinds`: the fields of a kind, and the built-in and user-defined kinds.
- `parsing`: what a field of each type accepts.
- `compose`: from a request's values to writes. Only this file enforces schemas.
- `view`: an item's JSON document.
- `resolve`: which item a given text means. `predicate` has the conditions of `--where`.
- `declared`: what the tasks of a `mesh.App` store, and the rules of `on_failure`.
- `descent`: which task's work has led to a task, and through how many generations.
- `overlaps`: which task of a schedule without overlaps has the turn.
- `erasure`: overwriting the bytes of a secret.
"""
