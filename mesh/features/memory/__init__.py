"""
Shared memory: decisions, known errors, notes and messages.

Each record is an ordinary item, so it replicates and is authorized like a task. Errors are
keyed by a fingerprint, so that two machines that meet the same error update one record and can
reuse each other's fixes. Every node builds its own in-memory full-text index (`index`); nothing
derived is stored.
"""
