"""
Moving commits between machines.

The log names a delivery's commit, but a reviewer or a lander on another machine needs its content.
A `Remote` (`remote`) carries commits through a git server (`server`), or without one as bundles in
the mesh's files (`bundles`). `transports` chooses between them by `--via`.

- With either: `preflight` tests a worker or lander before its first claim. `publishing` publishes
  an attempt's last commit, or notes it for later.
- Talking to a server: `server_link` backs off while commands fail, and `failures` tells from git's
  output why they do. `server_target` decides whether a missing target is created or has vanished.
- Pushing: `pusher` combines pushes, and `push_rate` limits them per minute. `pre_push` runs the
  repository's hook outside the user's checkout.
"""
