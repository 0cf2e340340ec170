"""
Hand-written commands, one module per group. Each is imported only when its command runs.

A generated command makes one call to the node and prints the result. A command is written here if
it does more: if it asks a question, reads local files, runs git, or starts a process. `cli.group`
lists the commands. A module has the command of its own name, unless others are given below.

- Membership: `init` and `join` create a home, and `approve` pairs machines without a ticket.
  `cluster` has `mesh invite`, `mesh sync` and `mesh upgrade`. `access` has `mesh audit`, and asks
  before `mesh revoke`, `mesh recover`, `mesh adopt` and `mesh leave`. `relay` connects machines
  that cannot reach each other.
- Running a node: `up_down` starts and stops it, `service` starts it and the workers at boot, and
  `config` changes its settings. `status` also has `mesh agents` and `mesh health`, and `ui` opens
  the web UI.
- The home: `doctor` diagnoses and repairs it, `backup` saves and restores it, `encryption` encrypts
  it, and `prune` removes old work.
- Repositories: `setup` configures a coding agent, or a clone through `clone_setup`. `git` installs
  and runs git hooks. `landing` has `mesh land`, `mesh diff` and `mesh link`, and `audit_commit`
  resolves the commit of `mesh audit COMMIT`.
- Workers: `work` starts one, and `drain` lets workers finish and exit. `sandbox` tries their
  confinement by hand. `processes` has `mesh spawn` and `mesh logs`.
- Tasks: `edit` opens the editor, and `wait` blocks until a status is reached. `files` attaches and
  saves files, `gate_check` runs a task's gates, and `resume_work` is `mesh continue`.
- Other tools: `imports` has `mesh import` and `mesh migrate`, and `export` also has `mesh sql`.
  `csv_reimport` takes back the edited cells of an export, and `bridge` shares tasks with Claude
  Flow.
- Learning: `help` shows help and the manual's pages, and `sim` runs the simulator.
"""
