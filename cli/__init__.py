"""
The `mesh` command.

Agents call the command for every step of their work, so it must start quickly, and must offer the
same operations as the other interfaces. Most commands are therefore generated from operation specs
and only call the node, and anything slow is imported late.

- Starting: `start` is the entry point, also for `__main__`. `interrupts` decides what Ctrl-C does,
  and `main` maps errors to exit codes. `group` lists the commands, and `app` has the global options
  and prints text or JSON. `first_process` reaps orphaned processes in a container, and
  `stop_requests` receives the signals that stop a node, a relay or a bridge.
- A generated command: `parsing` turns the command line into arguments, `client` sends them to the
  running node (or opens the home directly if none is running), and `output` renders the result.
- Other commands: `commands` has the hand-written ones, and `worker` the options of `mesh work` and
  `mesh land`. `overview` is `mesh` without arguments, and `repeating` the loop of `--watch`.
  `worker_probe` is `mesh health --workers`.
- `daemon` starts and runs the node's process, `coding_agents` has hooks and MCP, and `demo` is
  `make demo`.
"""
