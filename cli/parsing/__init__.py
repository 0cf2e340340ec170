"""
Argument parsing for the `mesh` command.

Importing click takes longer than calling the node, so two parsers read the same operation specs.
`fast_path` takes the simple, valid command lines that agents type. Everything else, including help
and errors, goes to the click commands that `from_spec` generates.

`options` has the global options. `addresses` parses HOST:PORT, and `parameter_types` the other
shared types, such as durations. `suggestions` says what an unknown command or option may have
meant.
"""
