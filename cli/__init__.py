"""
The `mesh` command.

Most commands are generated from operation specs: `parsing` turns the command line into arguments,
`client` sends them to the running node (or opens the home directly if none is running), and
`output` renders the result. `commands` has the hand-written ones, and `daemon` starts the node.
Start-up time matters, so anything slow is imported late.
"""
