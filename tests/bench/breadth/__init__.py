"""
What every operation costs on a small and on a large mesh.

A row's class says what its cost may follow:

- `one`: one item, one small tenant or one page. The size of the mesh should not matter.
- `all`: a sum, a listing or a copy. The cost may grow as fast as the mesh does.

| Module | Job |
| --- | --- |
| `service` | Builds the home of an app with tenants, a budget, steps and kilobyte inputs |
| `questions` | What is asked. Reads come from the registry, so a new one is measured by itself |
| `homes` | Runs a node, and measures one call |
| `survey` | Measures all rows on one home |
| `counts` | The small form for CI, which counts function calls |
| `busy` | Times reads on a node that is serving tasks |
"""
