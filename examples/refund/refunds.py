"""
Refund an order once an approver has said yes: `python refunds.py`.

The program ends when the task waits for its answer, and says how to give that. Run it again
afterwards: the stored assessment is not paid for twice, and neither is the refund.
"""

import mesh

#: The payments that the stand-in for a bank has made, by their idempotency keys.
PAYMENTS: dict[str, int] = {}


def assess(complaint: str) -> int:
    """Stand in for a model that decides on an amount."""
    print(f"assessing {complaint!r}")
    return 30


def pay(amount: int, key: str) -> None:
    """Stand in for a bank. A crash can repeat a step, so it pays only once for each key."""
    if key not in PAYMENTS:
        PAYMENTS[key] = amount
        print(f"refunded ${amount}")


def refund(task: mesh.BlockingTask) -> str:
    order = task.input["order"]
    amount = task.step(f"assess {order}", assess, task.input["complaint"], returns=int)
    if not task.confirm(f"Refund ${amount} for order {order}?", approver=True):
        return "declined"
    task.step(f"pay {order}", pay, amount, key=f"{task.id} {order}")
    return "refunded"


def main() -> None:
    with mesh.init(home="home") as m:
        desk = m.create("Refunds", kind="swarm", key="refunds")
        complaint = {"order": 17, "complaint": "It has arrived broken"}
        task = m.create("Order 17", under=desk, key="order 17", input=complaint)
        m.serve(refund, under=desk, replay=True, until_empty=True)
        if questions := m.questions(under=task):
            print(questions[0]["text"])
            print(f"to approve: mesh --home home answer {task.id} yes")
        else:
            print(m.result(task))


if __name__ == "__main__":
    main()
