"""
Network transport: TCP connections and address discovery, independent of the protocol.

Members change their addresses, and many are behind NAT or a proxy. This package finds a way to a
peer, and gives the node a stream of bytes whichever way that is.

`tcp` listens, accepts and dials. An incoming connection is unauthenticated until its handshake
ends, so `rate_limit` limits how many handshakes start and `tcp.HandshakeGate` how many run at once.

`routes` chooses between TCP and tunnels. `relay` has both sides of `mesh relay`, and `proxy`
connects through an HTTP proxy; `pauses` spaces out the dials through either. `ssh` keeps the login
to one SSH host, and `program` makes a stream of a child process. `no_proxy` says which hosts need
no proxy, also for webhooks, forges and the sandbox.

`interfaces` lists the addresses at which this machine may be reachable. `discovery` announces them
by mDNS and finds other members, and `nearby` does the same for a machine that has not joined yet.
Discovered addresses are only hints: `mesh.channel` authenticates the peer.

`certificates` tells whether this Python has root certificates.

`shaped_stream` adds the delays and cuts of `mesh.testing.Cluster`.
"""
