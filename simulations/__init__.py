"""
A deterministic simulator that runs the production engine in virtual time.

A `World` is one simulation. It connects simulated machines (*hosts*) through a simulated network,
and gives each a simulated disk and clock. A `workload` submits writes while `faults` are injected;
one scheduled fault is a `Strike`. The `checkers` verify safety at every step and, after all faults
are healed, convergence. A *watcher* (`watch`) observes a run, and a checker is a watcher. Only
*honest* hosts are checked: a Byzantine host (`byzantine.Attacker`) or one with a forked log is
excluded.

A run depends only on the code and its parameters (`run.Plan`), so a seed reproduces it. `scenarios`
has named presets, `sweep` runs many seeds, and `shrink` minimizes a failure. See
docs/development/simulator.md.

The tools are built on the simulator, which never imports them. Each is a `python -m` command:
`drills` tests the checkers by seeding known `bugs`, `meetings` and `tally` count what has been run,
and `sharing`, `spread` and `literature` measure.
"""
