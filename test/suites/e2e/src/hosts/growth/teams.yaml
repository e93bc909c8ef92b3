# The team in the namespace shop, and an editor of the namespace rival.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: rival, labels: {pod-security.kubernetes.io/enforce: baseline}}}
# As in Kubernetes, only a quota limits the number of objects.
- {apiVersion: v1, kind: ResourceQuota, metadata: {name: team, namespace: rival}, spec: {hard: {pods: 13, persistentvolumeclaims: 21}}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: edit, namespace: rival}
  roleRef: {kind: ClusterRole, name: edit, apiGroup: rbac.authorization.k8s.io}
  subjects: [{kind: User, name: editor}]
# The kinds that loops read and that the role edit lacks.
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: {name: more, namespace: rival}
  rules:
  - {apiGroups: [gateway.networking.k8s.io, helm.cattle.io, coracle.io, discovery.k8s.io, resource.k8s.io], resources: ["*"], verbs: [create]}
  - {apiGroups: [""], resources: [endpoints, limitranges, resourcequotas], verbs: [create]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: more, namespace: rival}
  roleRef: {kind: Role, name: more, apiGroup: rbac.authorization.k8s.io}
  subjects: [{kind: User, name: editor}]
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: own, namespace: rival}
  spec:
    replicas: 2
    selector: {matchLabels: {app: own}}
    template:
      metadata: {labels: {app: own}}
      spec: {nodeName: server-1, containers: [{name: main, image: "coracle.invalid/web:v1"}]}
# Its volume is on the same node as that of the shop.
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: store, namespace: rival}
  spec:
    selector: {matchLabels: {app: store}}
    template:
      metadata: {labels: {app: store}}
      spec:
        nodeSelector: {kubernetes.io/hostname: agent-1}
        containers: [{name: main, image: "coracle.invalid/web:v1", volumeMounts: [{name: data, mountPath: /data}]}]
    volumeClaimTemplates:
    - {metadata: {name: data}, spec: {storageClassName: often, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
- {apiVersion: v1, kind: Service, metadata: {name: own, namespace: rival}, spec: {selector: {app: own}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: manual, namespace: rival}, spec: {ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: by-name, namespace: rival}, spec: {type: ExternalName, externalName: private.shop.svc.cluster.local}}
- {apiVersion: v1, kind: Service, metadata: {name: by-address, namespace: rival}, spec: {type: ExternalName, externalName: 10.43.0.81}}

- apiVersion: v1
  kind: Pod
  metadata: {name: public, namespace: shop, labels: {app: public}}
  spec: {nodeName: server-1, containers: [{name: main, image: "coracle.invalid/web:v1"}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: private, namespace: shop, labels: {app: private}}
  spec: {nodeName: server-1, containers: [{name: main, image: "coracle.invalid/web:v1"}]}
- {apiVersion: v1, kind: Service, metadata: {name: public, namespace: shop}, spec: {clusterIP: 10.43.0.80, selector: {app: public}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: private, namespace: shop}, spec: {clusterIP: 10.43.0.81, selector: {app: private}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Secret, metadata: {name: users, namespace: shop}, stringData: {auth: "user:{SHA}w0mcJylzCn+AfvuGdqkty2+KP48="}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: only-gateway, namespace: shop}
  spec:
    podSelector: {matchLabels: {app: private}}
    ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}}]}]
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: public, namespace: shop}
  spec:
    ingressClassName: traefik
    rules: [{host: public.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: public, port: {number: 8080}}}}]}}]
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    name: private
    namespace: shop
    annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users}
  spec:
    rules: [{host: private.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: private, port: {number: 8080}}}}]}}]
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  metadata: {name: entry, namespace: shop}
  spec: {gatewayClassName: coracle, listeners: [{name: http, port: 8000, protocol: HTTP}]}
- apiVersion: gateway.networking.k8s.io/v1
  kind: HTTPRoute
  metadata: {name: public, namespace: shop}
  spec: {parentRefs: [{name: entry}], hostnames: [public.example], rules: [{backendRefs: [{name: public, port: 8080}]}]}
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  metadata: {name: own, namespace: rival}
  spec: {gatewayClassName: coracle, listeners: [{name: http, port: 80, protocol: HTTP}]}
