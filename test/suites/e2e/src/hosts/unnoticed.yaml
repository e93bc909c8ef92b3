apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  clusterIP: 10.43.0.80
  selector: {app: web}
  ports:
  - {name: tcp, port: 8000, targetPort: 8080, nodePort: 30080}
  - {name: udp, port: 8000, targetPort: 8080, nodePort: 30080, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata: {name: sticky}
spec:
  type: NodePort
  clusterIP: 10.43.0.81
  sessionAffinity: ClientIP
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30081}]
---
apiVersion: v1
kind: Service
metadata: {name: single}
spec:
  type: LoadBalancer
  clusterIP: 10.43.0.82
  externalTrafficPolicy: Local
  selector: {name: near-friend}
  ports: [{port: 8002, targetPort: 8080, nodePort: 30082}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: web.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: single, port: {number: 8002}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: guarded}
spec:
  podSelector: {matchLabels: {app: guarded}}
  ingress: [{from: [{podSelector: {matchLabels: {role: friend}}}]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data:
  names.override: |
    hosts {
      192.0.2.5 nas.lan
      fallthrough
    }
