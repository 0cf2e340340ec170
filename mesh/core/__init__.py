"""
Shared types of the state machines, drivers and interfaces.

A state machine receives an input (`inputs`) and returns effects (`effects`); it performs no I/O
itself. A local request carries `writes`, and a `Persist` effect carries storage `records`. `ports`
defines the protocols through which state machines reach each other and the log.

The package also holds the error hierarchy (`errors`) and the per-node resource limits (`limits`).
"""
