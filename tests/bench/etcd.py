"""Three etcd members on loopback, called through persistent connections to their HTTP gateway."""

from __future__ import annotations

import base64
import http.client
import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.ports import free_port

#: The time allowed for all members to start.
READY_S = 60.0
_MEMBERS = 3


class Member:
    """A connection to one etcd member."""

    def __init__(self, port: int) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)

    def ask(self, path: str, request: dict[str, str]) -> dict[str, object]:
        """Send a request. Raises OSError if the member is down or has no quorum."""
        try:
            self._connection.request("POST", path, json.dumps(request))
            answer = self._connection.getresponse()
            data = answer.read()
        except OSError:
            # The next request reconnects.
            self._connection.close()
            raise
        if answer.status != http.client.OK:
            raise OSError(f"etcd answered {answer.status}: {data!r:.200}")
        found: dict[str, object] = json.loads(data)
        return found

    def put(self, key: str, value: bytes) -> None:
        """Write a value, and return when a majority has it on disk."""
        key_text = base64.b64encode(key.encode()).decode()
        self.ask("/v3/kv/put", {"key": key_text, "value": base64.b64encode(value).decode()})

    def is_ready(self) -> bool:
        with suppress(OSError):
            self.put("first", b"")
            return True
        return False

    def leads(self) -> bool:
        found = self.ask("/v3/maintenance/status", {})
        header = found["header"]
        assert isinstance(header, dict)
        return bool(found.get("leader") == header["member_id"])


@contextmanager
def members(folder: Path) -> Iterator[list[Member]]:
    """Start the members, and yield them with the leader first."""
    ports = [free_port() for _ in range(2 * _MEMBERS)]
    clients, peers = ports[:_MEMBERS], ports[_MEMBERS:]
    cluster = ",".join(f"m{n}=http://127.0.0.1:{port}" for n, port in enumerate(peers))
    processes = []
    try:
        for number in range(_MEMBERS):
            client, peer = (f"http://127.0.0.1:{each[number]}" for each in (clients, peers))
            command = ["etcd", "--name", f"m{number}", "--data-dir", str(folder / f"m{number}")]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--initial-cluster", cluster, "--log-level", "error"]
            processes.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        found = [Member(port) for port in clients]
        until_s = time.monotonic() + READY_S
        for member in found:
            while not member.is_ready():
                assert time.monotonic() < until_s, "etcd does not start"
                time.sleep(0.1)
        yield sorted(found, key=lambda member: not member.leads())
    finally:
        for process in processes:
            process.terminate()
            process.wait()
