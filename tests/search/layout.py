"""What all scenarios have in common."""

FOUNDER = "a"
#: The workers serve this swarm.
SWARM = "/Work"
#: A task begins in the first of these, and may be moved to the second. Maps use the third.
MAIN = f"{SWARM}/Main"
ELSEWHERE = f"{SWARM}/Elsewhere"
MAPS = f"{SWARM}/Maps"

#: How many tasks one host runs at once.
JOBS = 2
HEARTBEAT_S = 3
#: After a link returns, a node needs at most this long to learn what it has missed.
CATCH_UP_S = 8
#: Each fault, with the event that ends it. One that is listed twice is drawn twice as often.
FAULTS = (("split", "heal"), ("split", "heal"), ("silence", "heal"), ("kill", "start"))
