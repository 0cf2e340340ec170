"""
Regions on a `Cluster` in virtual time: who runs which task, while connected and while apart.

`scene` has the swarms and the handlers' ledger. `splits` draws a service and a split from a seed.
"""
