"""
File transfer between members: a state machine without I/O.

A node that wants a file sends `Locate` to its neighbours, and floods it if none of them answers.
The message collects the route that it travels. A node that has the file answers along that route,
and the requester then reads one chunk at a time over it. Relays keep no state for a transfer: every
message carries its route.

One chunk is in flight per transfer, which bounds memory and leaves the link free for entries. The
hash is checked when the last chunk has been stored. Disk access is a job that the driver runs, and
its result is an input, so the simulator runs the same code.

Source: the route discovery of Johnson and Maltz, "Dynamic Source Routing in Ad Hoc Wireless
Networks", 1996.
"""
