# Alerting rules for a service on the mesh. They expect the job `mesh` to scrape every node that has
# workers. The thresholds suit tasks of seconds or minutes; adapt them to yours.
groups:
  - name: mesh
    rules:
      - alert: MeshNodeDown
        expr: up{job="mesh"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The node at {{ $labels.instance }} cannot be scraped"
          description: "Run `mesh doctor` there. If the node is running, compare its metrics_token."

      - alert: MeshCheckFails
        expr: max by (check, severity) (mesh_problems) > 0
        annotations:
          summary: "The check `{{ $labels.check }}` has found a problem"
          description: >-
            `mesh health` names the problem and its remedy. The query mesh_problems > 0 shows on
            which nodes to run that command.

      - alert: MeshSwarmUnserved
        expr: >-
          max by (swarm) (mesh_swarm_oldest_ready_seconds) > 120
          and max by (swarm) (mesh_swarm_tasks{state="claimed"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.swarm }} has ready tasks, and no worker takes them"
          description: "`mesh agents --workers` lists the workers that are left."

      - alert: MeshMajorityLost
        expr: max by (swarm) (mesh_swarm_majority) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node reaches most of the hosts of {{ $labels.swarm }}"
          description: "`mesh status` names the missing hosts. Reconnect or restart them."

      - alert: MeshQueueOld
        expr: max by (swarm) (mesh_swarm_oldest_ready_seconds) > 900
        for: 1m
        labels: {severity: high}
        annotations:
          summary: "A task of {{ $labels.swarm }} has been ready for {{ $value | humanizeDuration }}"
          description: "`mesh report` says why tasks wait. If all jobs are busy, add workers."

      - alert: MeshWorkersGone
        expr: >-
          max by (instance, swarm) (max_over_time(mesh_workers[1h]))
          unless max by (instance, swarm) (mesh_workers)
          and on (instance) up{job="mesh"} == 1
        for: 2m
        labels: {severity: high}
        annotations:
          summary: "{{ $labels.instance }} had workers for {{ $labels.swarm }}, and has none now"
          description: "See the log of the worker's program there, and start that program again."

      - alert: MeshWorkerTakesNoTasks
        expr: sum by (instance, swarm, state) (mesh_workers{state=~"frozen|paused"}) > 0
        for: 1m
        labels: {severity: high}
        annotations:
          summary: "A worker of {{ $labels.swarm }} at {{ $labels.instance }} is {{ $labels.state }}"
          description: >-
            `mesh agents --workers` has its process id, and the error for which it has paused.
            Restart a frozen worker.

      - alert: MeshStepHangs
        expr: mesh_worker_oldest_step_seconds > 300
        labels: {severity: high}
        annotations:
          summary: >-
            A step of {{ $labels.swarm }} at {{ $labels.instance }} has run for
            {{ $value | humanizeDuration }}
          description: "`mesh agents --workers` names the task and the step."

      - alert: MeshRunsFail
        expr: >-
          sum by (instance, swarm) (increase(mesh_run_seconds_count{outcome="failed"}[10m]))
          / sum by (instance, swarm) (increase(mesh_run_seconds_count{outcome=~"done|failed"}[10m]))
          > 0.2
        for: 1m
        labels: {severity: high}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the runs of {{ $labels.swarm }} at
            {{ $labels.instance }} fail
          description: >-
            The worker's log there has each error with its task and step. `mesh show TASK` lists a
            task's runs, and `mesh logs TASK` has the traceback.
