"""Run one host of the assistant, with its node, worker and web application: `python main.py`."""

import os
from threading import Thread

import uvicorn
from assistant import app, converse, erase, refund
from web import web

import mesh

os.environ.setdefault("MESH_HOME", "home")
ticket = os.environ.get("MESH_TICKET")
# With a short heartbeat, a dead host's conversations go on after about 22 s.
options = {"name": os.environ.get("NODE_NAME", ""), "beat_s": 2}
host = os.environ.get("WEB_HOST", "127.0.0.1")
port = int(os.environ.get("PORT", "8000"))

with mesh.join(ticket, **options) if ticket else mesh.init(**options) as m:
    handlers = [converse, refund]
    if not ticket:  # the founder, which is also the keeper
        m.set_tenants(app.swarm(m), running=2)
        m.set_budget(app.swarm(m), cost=5, per="30d", each_tenant=True)
        handlers.append(erase)
    # Outside the main thread, uvicorn leaves SIGTERM to the worker.
    server = uvicorn.Server(uvicorn.Config(web, host, port, access_log=False))
    Thread(target=server.run, daemon=True).start()
    app.serve(m, *handlers, jobs=20, grace="10s")
