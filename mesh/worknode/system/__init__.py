"""
What a mesh stores about itself.

- `folders` and `node_profile`: the system folders, and the item in which a node describes itself.
  `profile_copies` has what restricted members read of those.
- `voters` and `roles`: the voters of a subtree, and the permissions of a role.
- `levels`: which consistency level applies to a field. `contention` counts concurrent writes for
  the level `auto`.
"""
