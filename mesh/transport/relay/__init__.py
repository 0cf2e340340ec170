"""
`mesh relay`: a meeting point for nodes that accept no connections.

Two nodes behind NAT cannot dial each other, but both can dial a third machine.

Each node keeps one idle WebSocket at the relay, in its *room*. A caller asks for that room, the
relay joins the two sockets, and the node opens another. The ordinary handshake runs inside, so the
relay is no member, and sees only addresses, keys, times and sizes. It stores nothing.

WebSocket passes the proxies and TLS front ends that let a web page through.

`protocol` derives a node's room, and the proof that the node may wait there. `server` is the relay
with its limits, and `client` is a node's side. `websocket` turns an open WebSocket into a stream of
bytes.

Source: docs/development/formats/relay-protocol.md.
"""
