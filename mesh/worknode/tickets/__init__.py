"""
The calls of steps that run at most once.

- `once` and `host_lists`: when such a step may be called, and who decides that.
- `counterparts` and `lost_tickets`: whose tickets it also reads, and when their absence proves
  nothing.
"""
