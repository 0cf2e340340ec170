"""
Starting and running the node process.

A node outlives the command that starts it, but that command must still report why a start failed.
So the command hands the home's lock and the options to a new process, and waits for its answer.

- Starting: `spawn` launches the process and does the handover, and `main` is the process itself.
- Options: `settings` saves `config.toml`, and decides which source of a setting wins.
  `network` applies `--peer`, `--advertise` and `--relay`, also to a running node.
- Services: `service_files` has the files for systemd and launchd, and `sd_notify` tells the service
  manager that the node is ready and alive. `worker_service` supervises a worker or lander, also
  across an upgrade.
"""
