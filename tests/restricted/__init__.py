"""
Members that are invited for one subtree.

- `site` has a mesh with such a member, for the tests beside it.
- `refusals` notes each write that a node refuses, also where the caller hears nothing of it.
- `canaries` plants texts in other subtrees, and looks for them wherever such a member could.
- `plugin` runs other suites with such members: `pytest -p tests.restricted.plugin tests/regions`.
- `tests/twins/test_restricted.py` compares every operation with that of a full member.
"""
