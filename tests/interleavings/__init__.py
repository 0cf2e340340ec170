"""
Every interleaving of two runs at a step with `once`, among hosts that die and lists that change.

`model` has the states and their moves, and decides by the product's own rules. `test_once` says
which settings are enumerated, and which wrong rules the enumeration must notice.
"""
