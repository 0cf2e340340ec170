"""A host's file store. It survives crashes, and serves the disk I/O of file transfer."""

from __future__ import annotations

import hashlib
from typing import Final

from attrs import define, field

from mesh.core.effects import FileJob, ReadRange, StoreRange
from mesh.core.inputs import RangeRead, RangeStored

#: The estimated duration of one read or write of a file range, in µs.
JOB_US: Final = 500


@define(eq=False)
class Blobs:
    """A host's complete and partial files, in memory, by hash, which is also their subject here."""

    complete: dict[bytes, bytes] = field(factory=dict)
    partial: dict[bytes, bytes] = field(factory=dict)

    def run(self, job: FileJob, *, is_full: bool = False) -> RangeRead | RangeStored:
        if isinstance(job, ReadRange):
            content = self.complete.get(job.subject)
            if content is None:
                return RangeRead(job.job, None, b"")
            return RangeRead(job.job, len(content), content[job.offset : job.offset + job.length])
        return RangeStored(job.job, 0, error="the disk is full") if is_full else self._store(job)

    def _store(self, job: StoreRange) -> RangeStored:
        if job.digest in self.complete:
            return RangeStored(job.job, job.size, is_complete=True)
        content = self.partial.pop(job.digest, b"")
        if len(content) == job.offset:
            content += job.data
        if len(content) < job.size:
            self.partial[job.digest] = content
            return RangeStored(job.job, len(content))
        if hashlib.sha256(content).digest() != job.digest:
            return RangeStored(job.job, len(content), is_corrupt=True)
        self.complete[job.digest] = content
        return RangeStored(job.job, len(content), is_complete=True)
