"""
A workload of file transfers.

Each file has one intact and one corrupted copy. All other hosts fetch it, and try again until they
have it.
"""

from __future__ import annotations

import hashlib
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field, frozen

from capability.ids import NodeKey
from mesh.core.inputs import FetchFile
from mesh.transfer.messages import CHUNK_BYTES
from simulations.checkers.files import Files
from simulations.watch import Watcher

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

CHUNKS_MAX: Final = 4
#: First requests are spread over this time, and are repeated at the interval below, in µs.
SPREAD_US: Final = 50_000_000
RETRY_US: Final = 5_000_000
#: How long downloads may take once the faults are over, in virtual seconds.
FINISH_S: Final = 60.0


@frozen
class _Download:
    host: Host
    digest: bytes
    size: int
    holders: tuple[NodeKey, ...]

    @property
    def is_complete(self) -> bool:
        return self.digest in self.host.blobs.complete


@define(eq=False)
class FileLoad(Watcher):
    """A workload in which at least three hosts download *count* files from each other."""

    world: World
    count: int
    _checker: Files = field(init=False)
    _downloads: list[_Download] = field(factory=list)

    def start(self) -> None:
        world = self.world
        random = Random(world.random.getrandbits(64))
        self._checker = Files(world)
        world.watch.add(self._checker)
        world.watch.add(self)
        for _ in range(self.count):
            content = random.randbytes(random.randrange(1, CHUNKS_MAX * CHUNK_BYTES))
            digest = hashlib.sha256(content).digest()
            good, bad, *others = random.sample(world.honest, len(world.honest))
            good.blobs.complete[digest] = content
            bad.blobs.complete[digest] = bytes([content[0] ^ 1]) + content[1:]
            for host in others:
                download = _Download(
                    host, digest, len(content), (bad.signer.public, good.signer.public)
                )
                self._downloads.append(download)
                world.after(random.randrange(SPREAD_US), self._fetch, download)

    def _fetch(self, download: _Download) -> None:
        if not download.is_complete:
            request = download.host.next_request()
            download.host.put(
                FetchFile(
                    request, download.digest, download.holders, download.digest, download.size
                )
            )
            self.world.after(RETRY_US, self._fetch, download)

    def quiesced(self) -> None:
        self.world.run_until(
            lambda: all(download.is_complete for download in self._downloads), within_s=FINISH_S
        )
        for download in self._downloads:
            self._checker.require_intact(
                download.host, download.digest, "an intact copy is reachable"
            )
