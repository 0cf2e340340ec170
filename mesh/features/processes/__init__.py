"""
Process supervision for the agents and services of this machine.

A program that runs unattended needs a restart when it fails, and should survive a crash of the node
that started it. So each process runs in its own process group and writes its output directly to a
file, and the home records what should be running.

- `handlers` starts, lists, stops and restarts processes on request.
- `spec` defines how a process is to run, and saves that in the home.
- `supervisor` enforces a process's limits, probes its health and restarts it. After a restart of
  the node, it reattaches to the processes that survived.
- `service` runs the supervisor for as long as the node runs.
- `launch` starts and terminates one process, and finds it again after a crash.
- `bubblewrap` builds the sandbox's command line, also for the worker's sandbox.
- `record` publishes each process's state as an item, so that every member can list the process.
  Only its own node can control it.
"""
