"""
`examples/assistant` on three hosts, under the soak's faults, and judged from outside.

| Job | Modules |
| --- | --- |
| What the example calls | `outside` has the mock provider and the mock bank |
| Who calls the example | `customers`, each with a `transcript` as on the example's page |
| The hosts | `lab`, each of which runs the example through `program` |
| The verdict | `verdict` reads only the ledger |

`tests/acceptance/test_assistant.py` uses `outside` and `transcript` too.
"""
