"""
Monitoring: metrics, health checks and alerts.

`stats` collects a node's metrics and `metric_formats` exports them. While the node runs, `monitor`
repeats the health checks in `checks`. Their problems pass through the state machine in `alerts`,
which suppresses repeats and flapping, and are then delivered to the configured `channels`.

The `notifier` sends `notices` about the work to the same channels. `senders` chooses one node for
each channel that several have.
"""
