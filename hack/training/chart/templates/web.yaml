{{- $name := .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}, labels: {app: {{ $name }}}}
spec:
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata: {labels: {app: {{ $name }}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: {{ $name }}}}}
      volumes: [{name: settings, configMap: {name: {{ $name }}}}, {name: cache, emptyDir: {}}]
      containers:
      - name: web
        image: coracle.invalid/web:{{ .Values.version }}
        ports: [{name: http, containerPort: 8080}]
        envFrom: [{secretRef: {name: {{ $name }}}}]
        resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
        readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
        livenessProbe: {tcpSocket: {port: http}}
        volumeMounts: [{name: settings, mountPath: /settings}, {name: cache, mountPath: /cache}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec: {selector: {app: {{ $name }}}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: {{ $name }}}
spec:
  rules:
  - host: {{ $name }}.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ $name }}, port: {number: 80}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $name }}}
spec: {podSelector: {matchLabels: {app: {{ $name }}}}, ingress: [{ports: [{port: 8080}]}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: {{ $name }}}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data: {values.json: {{ toJson .Values | quote }}}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
stringData: {PASSWORD: {{ randAlphaNum 20 | quote }}}
---
apiVersion: shop.example/v1
kind: Order
metadata: {name: {{ $name }}}
spec: {count: {{ .Values.replicas }}, items: [{{ .Values.version }}]}
