"""
The I/O-free engine: routes inputs to the state machines and collects their effects.

`engine.Engine` combines the replica, gossip and the other peer protocols (`machines`) of one node.
It reads no clock and opens no socket, so the real driver and the simulator run the same code.

`wire` encodes peer messages, `hello` decides whether a peer is a member, `peer_exchange` spreads
addresses, and `status` reports what the node has measured.
"""
