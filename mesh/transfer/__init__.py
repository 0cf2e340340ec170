"""
File transfer between members: a state machine without I/O.

The log has only a file's record. The bytes are on some of the members, to which a node may have no
direct link.

A node that wants a file sends `Locate` to its neighbours, and floods it if none of them answers.
The message collects the route that it travels. A node that has the file answers along that route,
and the requester then reads one chunk at a time over it. Relays keep no state for a transfer: every
message carries its route. In a mesh with restricted members, data passes them in an envelope
(`capability.envelopes`).

One chunk is in flight per transfer, which bounds memory and leaves the link free for entries. The
hash is checked when the last chunk has been stored. Disk access is a job that the driver runs, and
its result is an input, so the simulator runs the same code.

`messages` defines the protocol, and `machine` checks each route and dispatches to one of two sides.
`client` finds a holder, reads from it and fails over to another; `server` answers or relays. Both
use the links in `neighbours`. `packs` puts several small files into one answer, and `placement`
decides which members keep a copy of a file.

Source: the route discovery of Johnson and Maltz, "Dynamic Source Routing in Ad Hoc Wireless
Networks", 1996.
"""
