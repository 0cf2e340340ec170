"""Plans as planning tools write them."""

from __future__ import annotations

PLAN = """\
# Shop
## Phase 1
- [ ] T001 Model
- [x] T002 Done
- [ ] T003 [P] Form
- [ ] T004 [P] Store
### Checkpoint
**Exit Criteria**:
- [ ] Empty carts get 400
## Phase 2
- [ ] T005 Export (deferred)
- [ ] T006 List
  - [ ] T007 Sort (P)
  - [ ] T008 Page (P)
- [ ] T009 Ship
"""
CODE = "```python\nimport cart\n\n\n# No heading\n```"
TEST_FIRST = f"""\
# Cart
### Task 1: Totals
Files: cart.py
- [x] **Step 1: Write a failing test**

{CODE}

- [ ] **Step 2: Implement it**

Round to five cents.
- and never up

#### Background
Coins.
### Task 2: Rates
- [ ] Commit
"""
STORY = """\
## Phase 3: User Story 1
### Tests for User Story 1 (OPTIONAL)
- [ ] T001 [P] [US1] Contract test for total()
### Implementation for User Story 1
- [ ] T002 [US1] Implement total()
"""
MERGED_STORY = "".join(line for line in STORY.splitlines(True) if not line.startswith("###"))
