# More parts of k3s, and objects of users that resemble or need them. The label `needs` ends the path of that part.
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: traefik-gateway, namespace: kube-system, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: kube-system, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: spin, annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: runtimes}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:coredns", annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: coredns}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-path, annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: local-storage}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: metrics-server, namespace: kube-system, annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: metrics-server-deployment}}
spec: {template: {metadata: {labels: {app: metrics}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: entry, namespace: shop, labels: {expected: all, needs: traefik}}
spec: {gatewayClassName: traefik}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: shop, labels: {expected: all, needs: traefik-gateway}}
spec: {parentRefs: [{name: traefik-gateway, namespace: kube-system}], rules: [{backendRefs: [{name: traefik}]}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: wasm, namespace: shop, labels: {expected: all, needs: spin}}
spec: {jobTemplate: {spec: {template: {spec: {runtimeClassName: spin}}}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dns, namespace: shop, labels: {expected: all, needs: "system%3Acoredns"}}
roleRef: {kind: ClusterRole, name: "system:coredns"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: tunnel, namespace: shop, labels: {expected: all, needs: traefik}}
data: {origin: "http://traefik.kube-system.svc:80"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: unrelated, namespace: shop, labels: {expected: all, helmcharts.helm.cattle.io/chart: shop}}
data: {origin: my-traefik.kube-system, storageClass: local-path}
---
apiVersion: v1
kind: Service
metadata: {name: lan-dns, namespace: kube-system, labels: {expected: all, needs: coredns, k8s-app: kube-dns}}
spec: {selector: {k8s-app: kube-dns}}
---
apiVersion: v1
kind: Service
metadata: {name: usage, namespace: kube-system, labels: {expected: all, needs: metrics-server}}
spec: {selector: {app: metrics}}
---
apiVersion: v1
kind: Service
metadata: {name: copied, namespace: shop, labels: {expected: all}, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: team, labels: {expected: all}, annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: rolebindings}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: my-view, labels: {expected: all, kubernetes.io/bootstrapping: rbac-defaults}}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: own-traefik, namespace: kube-system, labels: {expected: all}, annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: traefik}}
spec: {chart: traefik}
