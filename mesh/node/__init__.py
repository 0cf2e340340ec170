"""
The node runtime, which connects the engine to sockets, disk and clocks.

The engine is a state machine without I/O. Peer connections (links) and local interfaces put their
inputs into the `inbox`. The `driver` passes them to the engine in batches, commits the resulting
records in one transaction, and only then executes the other effects. Nothing is sent, answered or
shown to a reader before it is durable.

`open_node` in `node` assembles these parts and is the entry point for the layers above. Because all
input passes through the driver, a run can be recorded and replayed exactly (`recorder`, `replay`).

The other modules manage the node's home: `setup` creates it, `bootstrap` fills it from a peer, and
`backup`, `restore`, `repair` and `rekey` recover it without forking the node's log.
"""
