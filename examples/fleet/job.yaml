apiVersion: batch/v1
kind: Job
metadata:
  name: mesh-runners
spec:
  parallelism: 10
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 60
      containers:
        - name: runner
          image: registry.example.com/shop-runner
          command: [sh, runner.sh, --, ./build.sh]
          env:
            - name: MESH_TICKET
              valueFrom:
                secretKeyRef: {name: mesh-ticket, key: ticket}
