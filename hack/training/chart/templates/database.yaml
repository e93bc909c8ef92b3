apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  selector: {matchLabels: {app: database}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: database}}
    spec:
      terminationGracePeriodSeconds: 1
      initContainers: [{name: fill, image: "coracle.invalid/web:v1", command: [sh, -c, "seq 5000000 >/data/rows"], volumeMounts: [{name: data, mountPath: /data}]}]
      containers: [{name: database, image: "coracle.invalid/web:v1", volumeMounts: [{name: data, mountPath: /data}]}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: check
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers: [{name: check, image: "coracle.invalid/web:v1", command: [sh, -c, "for i in $(seq 200); do nslookup {{ .Release.Name }}; done; true"]}]
