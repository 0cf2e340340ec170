"""
A reproduction of a published synchronization experiment, compared with this protocol.

    python -m simulations.literature --jobs 2

A protocol's traffic can be compared with published figures only on the same experiment.

State machines for the algorithms of Enes et al. (ICDE 2019) run over the lattices of `crdt` in
virtual time and reproduce the published payloads. Fifteen real engines then run the same workloads.
docs/development/literature.md describes the metrics and results.

`topology` and `workloads` define the experiment, and `replication` has the paper's algorithms.
`experiment` runs one of them, with the sizes that `measure` counts, and `own` runs the real
engines. `paper` has the authors' figures. `report` plans all runs and makes the tables, which
`__main__` prints.
"""
