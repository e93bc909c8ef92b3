# A small cluster of k3s. An object comes along if its label `expected` says so.
{apiVersion: v1, kind: Node, metadata: {name: pi, labels: {kubernetes.io/hostname: pi}}, status: {conditions: [{type: Ready, status: "True"}]}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {expected: data}}}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: traefik
  namespace: kube-system
  annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: traefik}
spec: {chart: "https://%{KUBERNETES_API}%/static/charts/traefik-37.1.1.tgz"}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: grafana
  namespace: kube-system
  labels: {expected: all}
  annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: monitoring}
spec: {chart: grafana, failurePolicy: reinstall}
---
{apiVersion: k3s.cattle.io/v1, kind: Addon, metadata: {name: monitoring, namespace: kube-system}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, namespace: kube-system, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
spec: {replicas: 1}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik, annotations: {meta.helm.sh/release-name: traefik, meta.helm.sh/release-namespace: kube-system}}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: middlewares.traefik.io
  labels: {expected: all}
  annotations: {meta.helm.sh/release-name: traefik-crd, meta.helm.sh/release-namespace: kube-system}
spec: {group: traefik.io}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: apis.hub.traefik.io, annotations: {meta.helm.sh/release-name: traefik-crd, meta.helm.sh/release-namespace: kube-system}}
spec: {group: hub.traefik.io}
---
{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: auth, namespace: shop, labels: {expected: all}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: svclb-traefik, namespace: kube-system, annotations: {objectset.rio.cattle.io/owner-gvk: "/v1, Kind=Service"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: pi.node-password.k3s, namespace: kube-system}}
---
{apiVersion: v1, kind: Secret, type: helm.sh/release.v1, metadata: {name: t1, namespace: kube-system, labels: {owner: helm, name: traefik}}}
---
{apiVersion: v1, kind: Secret, type: helm.sh/release.v1, metadata: {name: s1, namespace: shop, labels: {owner: helm, name: shop, expected: all}}}
---
apiVersion: v1
kind: Secret
metadata: {name: tls, namespace: shop, labels: {expected: data}, ownerReferences: [{apiVersion: cert-manager.io/v1, kind: Certificate, controller: true}]}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: coredns-custom, namespace: kube-system, labels: {expected: all}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: local-path-config, namespace: kube-system}
data:
  config.json: '{"nodePathMap": [{"paths": ["/var/lib/rancher/k3s/storage"]}]}'
  helperPod.yaml: "spec: {containers: [{image: 'rancher/mirrored-library-busybox:1.36.1'}]}"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop, labels: {expected: all}}
spec: {replicas: 2, template: {spec: {nodeSelector: {kubernetes.io/hostname: pi}}}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: web-1, namespace: shop, ownerReferences: [{apiVersion: apps/v1, kind: Deployment, controller: true}]}
spec: {replicas: 2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: policy, namespace: shop, labels: {expected: all}}
spec: {replicas: 1, template: {metadata: {labels: {app: policy}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: policy, namespace: shop, labels: {expected: all}}, spec: {selector: {app: policy}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy, labels: {expected: all}}
webhooks: [{clientConfig: {service: {namespace: shop, name: policy}}, rules: [{apiGroups: [apps], resources: [deployments]}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop, labels: {expected: all}, annotations: {traefik.ingress.kubernetes.io/router.middlewares: shop-auth@kubernetescrd}}
spec: {ingressClassName: traefik}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: db, namespace: shop, labels: {expected: data}}, spec: {volumeName: pvc-1}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvc-1, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec: {local: {path: /var/lib/rancher/k3s/storage/pvc-1_shop_db}, claimRef: {namespace: shop, name: db}}
status: {phase: Bound}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: media, namespace: shop, labels: {expected: data}}, spec: {volumeName: longhorn}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: longhorn, labels: {expected: data}}
spec: {csi: {driver: driver.longhorn.io}, persistentVolumeReclaimPolicy: Delete, claimRef: {namespace: shop, name: media, uid: old}}
status: {phase: Bound}
