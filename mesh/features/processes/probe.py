"""Health probes for supervised processes, over loopback only."""

from __future__ import annotations

from typing import Final

import trio

from mesh.features.processes.spec import Health

#: The timeout of one probe.
TIMEOUT_S: Final = 5.0
_HOST: Final = "127.0.0.1"
_LINE_BYTES_MAX: Final = 4_096


async def is_healthy(health: Health) -> bool:
    """Whether the port accepts a connection and, if a path is set, returns an HTTP success."""
    with trio.move_on_after(TIMEOUT_S):
        try:
            async with await trio.open_tcp_stream(_HOST, health.port) as stream:
                return not health.path or await _returns_success(stream, health.path)
        except (OSError, trio.BrokenResourceError, ValueError):
            return False
    return False


async def _returns_success(stream: trio.SocketStream, path: str) -> bool:
    # Only the status line is needed, so avoid importing an HTTP client.
    await stream.send_all(f"GET {path} HTTP/1.0\r\nHost: {_HOST}\r\n\r\n".encode())
    data = b""
    while b"\n" not in data and len(data) < _LINE_BYTES_MAX:
        more = await stream.receive_some(_LINE_BYTES_MAX)
        if not more:
            break
        data += more
    status_line = data.split(b" ", 2)
    return (
        status_line[0].startswith(b"HTTP/")
        and len(status_line) > 1
        and 200 <= int(status_line[1]) < 400
    )
