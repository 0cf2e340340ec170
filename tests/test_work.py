"""The count of function calls, by which other tests bound a cost."""

import trio

from tests.work import counted

CALLS = 10_000


async def make_calls():
    for number in range(CALLS):
        abs(number)


async def test_only_the_block_and_the_tasks_that_it_starts_count(nursery):
    nursery.start_soon(make_calls)
    with counted() as work:
        await make_calls()
        async with trio.open_nursery() as own:
            own.start_soon(make_calls)
    assert not nursery.child_tasks
    assert work.calls // CALLS == 2
