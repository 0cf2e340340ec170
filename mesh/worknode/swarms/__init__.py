"""
What a swarm stores about its tasks.

- `tenants`: the child swarms of a swarm with many customers.
- `hosts`: the machines that a swarm names for its majority.
- `exclusive_setting`: whether the new tasks below an item are exclusive.
- `cancelled_swarms`: the stop of a cancelled swarm.
- `inputs` and `batches`: a task's input, and the `m.map` to which the task belongs.
"""
