"""
The materialized tree: what a replica's valid operations amount to, and how it is read.

Nodes receive operations in different orders and run different versions, yet must agree on every
field and on who holds each task. So the state is a function of the set of valid operations, and
answers such as a task's stage are derived from that state. Nothing here does I/O or reads a clock.

Everything in a mesh is an item (`Worknode`): a project, a task, an agent. Its record has a *cell*
for each field, keyed by (namespace, name, CRDT type). Applying operations needs no schema, so a
node stores and replicates kinds that it does not know. Schemas matter only where user input becomes
writes, and where cells become an item's JSON document, its *view*. A task's claims and results are
not cells: they are replayed in a total order.

Each package imports only from those listed before it:

- `syntax`: how ids, dates and other values are written.
- `state`: the store, which applies operations to records, and keeps most of those on disk.
- `system`: what a mesh stores about itself: its folders, nodes, voters and roles.
- `lifecycle`: a task's history, its stage and its gates.
- `lookup`: reading a field, and naming an item.
- `swarms`: what a swarm stores: tenants, hosts and batches.
- `resumption`: what a run leaves for the next: steps, messages, parts and children.
- `items`: kinds, and the way from a request to writes and from cells to a view.
- `outputs`: files and logs.
- `decisions`: what waits for a person, or has missed a person's decision.
- `tickets`: the calls of steps that run at most once.
- `backlog`: which tasks can start, and in which order.
"""
