"""
The settings of workers and landers, and the project file that proposes them.

`table` declares each setting once. `file` reads and writes `.mesh/project.toml`. A clone uses a
file only after `acceptance` has recorded its values in the git directory, and `clone` resolves a
setting from git's configuration, those values and the default, in that order.
"""
