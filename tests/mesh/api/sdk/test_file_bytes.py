"""Files as bytes: `m.attach(data=…)` and `m.file_read`."""

import random

import pytest

import mesh
from mesh.api.embedded import open_node
from mesh.operations.specs.files import SENT_BYTES_MAX
from mesh.testing import Cluster
from tests.mesh.node.nodes import founded

pytestmark = pytest.mark.integration
MIB = 1024 * 1024


@pytest.mark.parametrize("size", [0, 1, MIB, MIB + 1, SENT_BYTES_MAX])
def test_bytes_come_back_as_they_were(m, jobs, size):
    data = random.Random(size).randbytes(size)
    task = m.create("Plot", under=jobs)
    (file,) = m.attach(task, data=data, name="plot.png", role="figure", pin=True)
    assert (file["size"], file["media_type"], file["pinned"]) == (size, "image/png", True)
    assert [it["id"] for it in m.file_list(task, role="figure")] == [file["id"]]
    assert m.file_read(file["id"]) == data


def test_a_repeated_attachment_is_the_same_file(m, jobs):
    task = m.create("Plot", under=jobs)
    ids = {m.attach(task, data=kind(b"a"), name="a")[0]["id"] for kind in (bytes, memoryview)}
    assert len(ids) == 1


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({}, "either paths or `data`"),
        ({"files": "a.txt", "data": b"a"}, "either paths or `data`"),
        ({"files": b"a"}, "bytes are no path"),
        ({"data": "text", "name": "a"}, "must be bytes"),
        ({"data": b"a"}, "needs a file name"),
        ({"data": b"a", "name": "a/b"}, "not a valid file name"),
        ({"data": bytes(SENT_BYTES_MAX + 1), "name": "a"}, "the limit is 16,777,216"),
    ],
    ids=range(7),
)
def test_a_wrong_call_is_refused(m, jobs, arguments, problem):
    with pytest.raises(mesh.UsageError, match=problem):
        m.attach(jobs, **arguments)


def test_an_unknown_file_is_not_found(m):
    with pytest.raises(mesh.NotFound):
        m.file_read("0" * 64)


async def test_an_embedded_node_takes_bytes(tmp_path):
    async with open_node(founded(tmp_path / "home"), listen=(), mdns=False) as m:
        (file,) = await m.attach(await m.create("Plot"), data=bytes(2 * MIB), name="zeros")
        assert await m.file_read(file["sha256"]) == bytes(2 * MIB)


def test_another_machine_reads_the_bytes():
    with Cluster(["a", "b"]) as cluster, cluster.connect("a") as a, cluster.connect("b") as b:
        (file,) = a.attach(a.create("Plot"), data=b"pixels", name="plot.png")
        cluster.converge()
        assert b.file_read(file["id"]) == b"pixels"
