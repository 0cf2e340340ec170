"""
Network transport: TCP connections and address discovery, independent of the protocol.

`tcp` listens, accepts and dials. An incoming connection is unauthenticated until its handshake
ends, so `rate_limit` limits how many handshakes start and `tcp.HandshakeGate` how many run at once.

`routes` chooses between TCP and tunnels. `ssh` keeps the login to one SSH host, and `program` makes
a stream of a child process.

`interfaces` lists the addresses at which this machine may be reachable. `discovery` announces them
by mDNS and finds other members, and `nearby` does the same for a machine that has not joined yet.
Discovered addresses are only hints: `mesh.channel` authenticates the peer.
"""
