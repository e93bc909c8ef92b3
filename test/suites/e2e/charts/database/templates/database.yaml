{{- $labels := dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-database
  labels: {{- toYaml $labels | nindent 4 }}
stringData:
  password: "0123"
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-database-hl
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- toYaml $labels | nindent 4 }}
  ports: [{name: tcp-database, port: 5432, targetPort: tcp-database}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-database
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-database-hl
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      securityContext:
        fsGroup: {{ .Values.group }}
        fsGroupChangePolicy: Always
      containers:
      - name: database
        image: {{ .Values.image }}
        securityContext:
          runAsUser: {{ .Values.user }}
          runAsGroup: {{ .Values.group }}
          runAsNonRoot: true
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        env:
        - name: PASSWORD
          valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-database, key: password}}
        - {name: DATA, value: {{ .Values.persistence.mountPath }}/data}
        command: [sh, -c]
        # Each start leaves a line, so that a test sees how many starts the data outlived.
        args: ['mkdir -p "$DATA" && echo start >>"$DATA/starts" || exit 1; trap "exit 0" TERM; sleep 1000000 & wait']
        ports: [{name: tcp-database, containerPort: 5432}]
        readinessProbe:
          exec: {command: [sh, -c, 'test -s "$DATA/starts"']}
          periodSeconds: 1
        volumeMounts:
        - {name: data, mountPath: {{ .Values.persistence.mountPath }}}
        - {name: empty-dir, mountPath: /tmp, subPath: tmp-dir}
      volumes:
      - {name: empty-dir, emptyDir: {}}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ .Values.persistence.size }}}}
      {{- with .Values.persistence.storageClass }}
      storageClassName: {{ . }}
      {{- end }}
