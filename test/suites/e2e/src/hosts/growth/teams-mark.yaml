apiVersion: apps/v1
kind: Deployment
metadata: {name: MARK, namespace: shop}
spec:
  selector: {matchLabels: {app: MARK}}
  template:
    metadata: {labels: {app: MARK}}
    spec:
      nodeSelector: {kubernetes.io/hostname: server-1}
      terminationGracePeriodSeconds: 0
      containers: [{name: main, image: "coracle.invalid/web:v1"}]
---
{apiVersion: v1, kind: Service, metadata: {name: MARK, namespace: shop}, spec: {selector: {app: MARK}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: MARK, namespace: shop}
spec:
  rules: [{host: MARK.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: MARK, port: {number: 8080}}}}]}}]
