"""The guarantees of file transfer."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from mesh.core.effects import Effect, Reply, StoreRange
from mesh.core.inputs import FetchFile, Input
from mesh.transfer.client import TRANSFERS_MAX
from mesh.transfer.server import READS_MAX, SEEN_MAX
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from simulations.host import Host


@define(eq=False)
class Files(Checker):
    """Checks that downloaded files are intact, no byte is fetched twice, and memory is bounded."""

    NAME: ClassVar[str] = "files"

    #: The hash that each unanswered request asks for, by host and request.
    _fetching: dict[tuple[int, int], bytes] = field(factory=dict)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        for item in inputs:
            if type(item) is FetchFile:
                self._fetching[host.number, item.request] = item.digest
        for effect in effects:
            if type(effect) is StoreRange and effect.data:
                stored = len(host.blobs.partial.get(effect.digest, b""))
                what = f"downloaded from offset {effect.offset} although {stored} bytes are stored"
                self.require(host, what, that=effect.offset == stored)
        machine = host.running.machines.files
        is_bounded = (
            len(machine.client.transfers) <= TRANSFERS_MAX
            and len(machine.server.pending) <= READS_MAX
            and len(machine.server.seen) <= SEEN_MAX
        )
        self.require(
            host, "tracks more file transfers, reads or searches than allowed", that=is_bounded
        )

    def answered(self, host: Host, reply: Reply) -> None:
        digest = self._fetching.pop((host.number, reply.request), None)
        if digest is not None and reply.error is None:
            self.require_intact(host, digest, "a download succeeded")

    def require_intact(self, host: Host, digest: bytes, cause: str) -> None:
        """Require that *host* has an intact copy of a file; *cause* explains why it should."""
        content = host.blobs.complete.get(digest)
        is_intact = content is not None and hashlib.sha256(content).digest() == digest
        self.require(
            host, f"{cause}, but file {digest.hex()[:8]} is missing or corrupt", that=is_intact
        )
