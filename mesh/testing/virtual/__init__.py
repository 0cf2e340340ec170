"""
Virtual time for unchanged code: real threads take turns, and the clock jumps when all of them wait.

Only one thread runs at a time, and a seed chooses the next one, so the seed repeats a run. That
works alike for synchronous code, asyncio and trio, since each of them ends up waiting for a lock, a
sleep or a descriptor.

| Module | Job |
| --- | --- |
| `turns` | The clock, and the choice of the thread that runs |
| `watchdog` | Falls back to real speed while a thread computes for long, or blocks in C |
| `outside` | Knows when another process owes an answer, for which the clock must wait |
| `holdings` | Frees the sockets and SQLite locks of a killed program |
| `patches` | Connects the process's clocks, waits and chance to `turns`, during a block |
| `sleeps` | Lets the sleeps of programs follow the wall clock, and so its leaps |
| `leaps` | Finds the time to which the wall clocks of an idle mesh may leap |
"""
