apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: traefik}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: traefik}
  rules:
  - apiGroups: ["", discovery.k8s.io, networking.k8s.io]
    resources: [services, secrets, nodes, endpointslices, ingresses, ingressclasses]
    verbs: [get, list, watch]
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: traefik}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
  subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: traefik}, spec: {controller: traefik.io/ingress-controller}}
- apiVersion: v1
  kind: Pod
  metadata: {name: traefik, labels: {app: traefik}}
  spec:
    serviceAccountName: traefik
    containers:
    - name: traefik
      image: programs.test/traefik:1
      args:
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --entrypoints.web.address=:8000
      - --providers.kubernetesingress.ingressendpoint.ip=172.30.8.12
- apiVersion: v1
  kind: Service
  metadata: {name: traefik}
  spec: {type: NodePort, selector: {app: traefik}, ports: [{port: 8000, nodePort: 30080}]}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: shop}
  spec:
    selector: {matchLabels: {app: shop}}
    template:
      metadata: {labels: {app: shop}}
      spec: {containers: [{name: web, image: "coracle.invalid/web:v1"}]}
- {apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 8080}]}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: shop}
  spec:
    ingressClassName: traefik
    rules:
    - host: shop.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 8080}}}}]}
