# PostgreSQL with a PVC behind a Service, in a namespace that admits only restricted pods.
apiVersion: v1
kind: Namespace
metadata: {name: database, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: database}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: database}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 1001, runAsGroup: 1001, runAsNonRoot: true, fsGroup: 1001, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: postgresql
        image: coracle.invalid/postgresql:test
        command: [sh, -ec]
        args:
        - |
          [ -d $PGDATA ] || { initdb --auth=trust --no-locale && echo 'host all all all trust' >>$PGDATA/pg_hba.conf && sync $PGDATA/pg_hba.conf; }
          chmod 700 $PGDATA
          exec postgres -h '*' -k ''
        env: [{name: PGDATA, value: /data/db}]
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5, timeoutSeconds: 10}
        # A fast shutdown, as in PostgreSQL's own image. The main process passes it on to the others by signals.
        lifecycle: {preStop: {exec: {command: [kill, -INT, "1"]}}}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
