"""
A deterministic simulator that runs the production engine in virtual time.

A protocol's bugs need rare orders of messages and crashes, which real machines seldom produce and
cannot repeat. The simulator replaces the driver, and draws those orders from a seed.

A `World` is one simulation. It connects simulated machines (*hosts*) through a simulated network,
and gives each a simulated disk and clock. A `workload` submits writes while `faults` are injected;
one scheduled fault is a `Strike`. The `checkers` verify safety at every step and, after all faults
are healed, convergence. A *watcher* (`watch`) observes a run, and a checker is a watcher. Only
*honest* hosts are checked: a Byzantine host (`byzantine.Attacker`) or one with a forked log is
excluded.

A run depends only on the code and its parameters (`run.Plan`), so a seed reproduces it. `scenarios`
has named presets, `sweep` runs many seeds, and `shrink` minimizes a failure. See
docs/development/simulator.md.

- Machines: `world` advances time, and `host` drives one engine, with its `disk` and `clock`.
  `identity` has the keys, and `homes` creates the homes. `doctor` is an operator who repairs them.
- The network: `network` dials and resets connections, each direction of which is a `pipe`.
  `latency` has the delays, `overlay` decides who knows whose address, and `conditions` has what
  faults change.
- Workloads: `writes` draws random writes, `agents` claim and finish tasks, and `files` transfers
  files. `regional_work` shares a backlog between regions, `shared_swarm` adds `when_apart=share`,
  and `delegation` needs temporary grants. `pruning` prunes during the work, and `pruned_history`
  keeps the unpruned replica for comparison.
- Faults: `strike` draws their schedule, and `strike_syntax` parses `--strike`. `attacks` has what a
  Byzantine host does, and `intruder` signs operations beyond its grant.
- Results: `meters` samples a run, and `memory` measures its process. `task_outcomes` tells what
  became of its tasks. `coverage` counts which checker has run after which fault, and `report`
  writes HTML and JSON.
- The command line: `command` serves both `mesh sim` and `__main__`.

The tools are built on the simulator, which never imports them, and the wheel leaves them out. Each
is a `python -m` command: `drills` tests the checkers by seeding known `bugs`, `meetings` and
`tally` count what has been run, and `sharing` and `spread` measure.
"""
