apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, publishNotReadyAddresses: true, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {fsGroup: 1001, fsGroupChangePolicy: Always}
      containers:
      - name: postgresql
        image: programs.test/postgresql:1
        command: [sh, -ec]
        args:
        - |
          [ -d $PGDATA ] || initdb --auth=trust --no-locale
          echo "host all all all trust" >/opt/db/conf/hba.conf
          chmod 700 $PGDATA
          exec postgres -h '*' -k /opt/db/tmp -c hba_file=/opt/db/conf/hba.conf
        env: [{name: PGDATA, value: /db/data}, {name: PGPORT, value: "5432"}]
        securityContext:
          runAsUser: 1001
          runAsGroup: 1001
          runAsNonRoot: true
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          seccompProfile: {type: RuntimeDefault}
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1, -p, $(PGPORT)]}, periodSeconds: 1, timeoutSeconds: 5}
        volumeMounts:
        - {name: scratch, mountPath: /tmp, subPath: tmp-dir}
        - {name: scratch, mountPath: /opt/db/conf, subPath: conf-dir}
        - {name: scratch, mountPath: /opt/db/tmp, subPath: run-dir}
        - {name: shm, mountPath: /dev/shm}
        - {name: data, mountPath: /db}
      volumes: [{name: scratch, emptyDir: {}}, {name: shm, emptyDir: {medium: Memory}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
