# Version 2 ruins the data, and version 4 crashes. `size` and `selector` are immutable fields.
# The hook writes `migration` into the data, and waits while that has the file `hold`.
apiVersion: v1
kind: ConfigMap
metadata: {name: wiki, labels: {version: "{{ .Values.version }}"}}
immutable: {{ .Values.immutable | default false }}
data: {VERSION: "{{ .Values.version }}"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: wiki, labels: {version: "{{ .Values.version }}"}}
spec:
  selector: {matchLabels: {app: {{ .Values.selector | default "wiki" }}}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: {{ .Values.size | default "1Mi" }}}}}
  template:
    metadata:
      labels: {app: {{ .Values.selector | default "wiki" }}}
      annotations: {version: "{{ .Values.version }}"}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        envFrom: [{configMapRef: {name: wiki}}]
        env: [{name: LOG, value: "{{ .Values.log | default "info" }}"}]
        volumeMounts: [{name: data, mountPath: /data}]
        command:
        - sh
        - -c
        - |
          trap exit TERM
          [ -e /data/db ] || echo blank >/data/db
          [ $VERSION != 2 ] || echo ruined >/data/db
          [ $VERSION != 4 ] || exit 1
          touch /started
          sleep 3600 & wait
{{- if .Values.migration }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: data, persistentVolumeClaim: {claimName: data-wiki-0}}]
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        volumeMounts: [{name: data, mountPath: /data}]
        command:
        - sh
        - -c
        - |
          echo {{ .Values.migration }} >/data/db
          while [ -e /data/hold ]; do sleep 1; done
          exit {{ .Values.exitCode | default 0 }}
{{- end }}
