"""Delays and silent cuts on a stream, with the faults that other test networks have had."""

from contextlib import asynccontextmanager
from random import Random

import pytest
import trio
from trio.testing import memory_stream_pair

from mesh.transport.shaped_stream import Shape, ShapedStream


@asynccontextmanager
async def wire(**shapes):
    """Yield the shaped end, the plain end, and the changeable shapes `out` and `back`."""
    shapes = {"out": Shape(), "back": Shape(), **shapes}
    near, far = memory_stream_pair()
    async with trio.open_nursery() as nursery:
        ends = {"outward": lambda: shapes["out"], "inward": lambda: shapes["back"]}
        yield ShapedStream(near, nursery, **ends), far, shapes
        nursery.cancel_scope.cancel()


async def read_all(stream):
    return b"".join([bytes(chunk) async for chunk in stream])


async def test_a_new_delay_applies_to_an_open_connection_and_does_not_add_up(autojump_clock):
    """Toxiproxy 148 left connections undelayed, and 94 concerns the delays of queued chunks."""
    async with wire() as (near, far, shapes):
        shapes["out"] = Shape(2)
        for _ in range(100):
            await near.send_all(b"x")
        await near.aclose()
        assert await read_all(far) == b"x" * 100
        assert trio.current_time() == pytest.approx(2, abs=0.05)


async def test_a_long_delay_can_be_removed_while_a_full_window_waits(autojump_clock):
    """Toxiproxy 159 and 412 hung there."""
    async with wire(back=Shape(3_600, is_silent=True)) as (near, far, shapes):
        for _ in range(2_000):
            await far.send_all(b"x")
            await trio.sleep(0.001)
        await far.aclose()
        shapes["back"] = Shape()
        with trio.fail_after(1):
            assert await read_all(near) == b"x" * 2_000


async def test_a_one_way_cut_hides_bytes_and_the_close_in_that_direction_only(autojump_clock):
    async with wire(out=Shape(is_silent=True)) as (near, far, shapes):
        await far.send_all(b"back")
        assert await near.receive_some() == b"back"
        await near.send_all(b"out")
        await near.aclose()
        with pytest.raises(trio.TooSlowError), trio.fail_after(5):
            await far.receive_some()
        shapes["out"] = Shape()
        assert await read_all(far) == b"out"


@pytest.mark.parametrize("seed", range(3))
async def test_changes_and_cancelled_reads_leave_no_hole(seed, autojump_clock):
    """Moonpool 183 dropped a chunk from the middle of a stream during a partition."""
    random, sent, received = Random(seed), b"", b""
    async with wire() as (near, far, shapes):
        for _ in range(200):
            shapes["back"] = Shape(random.uniform(0, 0.1), random.random() < 0.3)
            sent += (chunk := random.randbytes(random.randint(1, 30)))
            await far.send_all(chunk)
            with trio.move_on_after(random.uniform(0, 0.1)):
                received += await near.receive_some(random.randint(1, 20))
        shapes["back"] = Shape()
        await far.aclose()
        assert received + await read_all(near) == sent
