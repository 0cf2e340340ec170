"""The I/O-free engine: routes inputs to the state machines and collects their effects."""
