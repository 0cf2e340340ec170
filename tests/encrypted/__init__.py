"""
The keys and boxes of an encrypted mesh, below the features.

- `nodes` has real nodes, with a member that reads one project.
- `replicas` has replicas without a network, to which a test hands entries in any order.
"""
