"""
Membership: status, invite, approve, leave, recover and upgrade.

A node joins with a ticket, which contains a single-use key and the grant that lets that key admit
one member. `invite` issues tickets; `approve` delivers one over the local network after two people
have compared a code. `leave` waits until other members have this node's writes and files. `recover`
uses the recovery code to replace the founder, if its key is lost or stolen.
"""
