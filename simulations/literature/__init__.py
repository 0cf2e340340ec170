"""
A reproduction of a published synchronization experiment, compared with this protocol.

    python -m simulations.literature --jobs 2

State machines for the algorithms of Enes et al. (ICDE 2019) run over the lattices of `crdt` in
virtual time and reproduce the published payloads. Fifteen real engines then run the same workloads.
docs/development/literature.md describes the metrics and results.
"""
