"""The options of `mesh work` and `mesh land`. The worker itself is in `mesh.worker`."""
