"""
The function calls that a task costs, which guard the speed of its own node and of a replica.

Each load runs whole nodes with all their services in virtual time. One thread runs at a time, and
the clock moves only while all of them wait, so the counts do not depend on the machine or its load.
Calls are not time: a slower SQL statement, for example, changes no count.

| Module | Job |
| --- | --- |
| `counter` | Counts the calls of all threads, by function |
| `loads` | What a program and its own node do |
| `replica` | What a node does for the tasks of other machines |
| `stored` | The stored counts, and the comparison with them |
"""
