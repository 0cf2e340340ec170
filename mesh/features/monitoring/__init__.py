"""
Monitoring: metrics, health checks and alerts.

No server watches the mesh, so each node checks itself and its peers. Many nodes may then see the
same problem, yet a person should hear of it once. So the nodes rank themselves by their keys, and
the first in rank reports. In a partition, each side reports.

Metrics:

- `stats` collects a node's metrics, and `metric_formats` exports them to Prometheus and InfluxDB.
- `swarm_metrics` has those of each swarm and of this machine's workers.
- `disk` measures the size and the growth of the home.
- `node_status` defines the document in which a node reports on itself and its peers.

Health:

- `checks` has the health checks, with their intervals, timeouts and severities.
- `monitor` repeats the checks while the node runs, and keeps the open alerts across a restart.
- `handlers` runs the checks once, for `mesh health`. It also has `mesh logs`.
- `alerts` is the state machine that turns problems into alerts, without repeats or flapping.
- `open_questions` finds the questions that are to be told, whichever machine has asked them.
- `peer_down` decides that a member is down, and which of its peers reports that.
- `heartbeats` lists when each other member was last heard, and which are away on purpose.

Telling people:

- `channels` delivers to the terminal, a file, a webhook or a mailbox.
- `senders` chooses one node for each channel that several have.
- `notices` decides what needs a person, and whether the work has run out.
- `notifier` sends those notices, and records them so that other nodes do not repeat them.
"""
