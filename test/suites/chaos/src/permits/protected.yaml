# A pod on each machine, and one more of a Deployment. Each sends its role and its UID to RECORDER.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: alone, annotations: {coracle.io/failover: permit}}
spec:
  replicas: 5
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: alone}}
  template:
    metadata: {labels: {app: alone}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: alone}}}
      containers:
      - name: main
        image: coracle.invalid/web:v1
        args: [record, RECORDER, $(NAME) $(UID)]
        env:
        - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: recreated, annotations: {coracle.io/failover: permit}}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: recreated}}
  template:
    metadata: {labels: {app: recreated}}
    spec:
      containers:
      - name: main
        image: coracle.invalid/web:v1
        args: [record, RECORDER, recreated $(UID)]
        env:
        - {name: UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
