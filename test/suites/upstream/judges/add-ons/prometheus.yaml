apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: monitoring}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: scraper, namespace: monitoring}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: scraper}
  rules:
  - {apiGroups: [""], resources: [services, endpoints, pods, nodes/metrics], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: scraper}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: scraper}
  subjects: [{kind: ServiceAccount, name: scraper, namespace: monitoring}]
- apiVersion: monitoring.coreos.com/v1
  kind: ServiceMonitor
  metadata: {name: servers, namespace: monitoring}
  spec:
    namespaceSelector: {matchNames: [default]}
    selector: {matchLabels: {component: apiserver}}
    endpoints:
    - port: https
      scheme: https
      bearerTokenFile: &token /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig: {serverName: kubernetes, caFile: &ca /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
- apiVersion: monitoring.coreos.com/v1
  kind: ServiceMonitor
  metadata: {name: nodes, namespace: monitoring}
  spec:
    namespaceSelector: {matchNames: [kube-system]}
    selector: {matchLabels: {app.kubernetes.io/name: kubelet}}
    endpoints: [{port: https-metrics, scheme: https, path: /metrics/cadvisor, bearerTokenFile: *token, tlsConfig: {caFile: *ca}}]
- apiVersion: monitoring.coreos.com/v1
  kind: Prometheus
  metadata: {name: main, namespace: monitoring}
  spec: {image: "programs.test/prometheus:1", version: "$version", serviceAccountName: scraper, scrapeInterval: 10s, serviceMonitorSelector: {}}
