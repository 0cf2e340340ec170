"""
Process supervision for the agents and services of this machine.

`spec` defines how a process is to run and persists that in the home. `supervisor` starts it through
`launch`, enforces its limits, probes its health and restarts it. After a node restart, `service`
reattaches to the processes that survived. `record` publishes each process's state as an item, so
that every member can list it; only its own node can control it.
"""
