"""
What waits for a person's decision, or has missed one.

- `stops`: what pauses, the brake and questions bar, and how they are lifted.
- `approval`: the approvals that a completed task lacks.
- `follow_ups`: how proposed work is stored.
- `oversight`: how the executive's checks of a goal are stored.
- `withdrawals`: work that was finished although it was archived, or its project cancelled.
"""
