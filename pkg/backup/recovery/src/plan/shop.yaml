# The tests add the API's version and the UID, and the namespace `shop` unless `global` is set.
- {kind: Namespace, global: true, name: shop}
- {kind: StorageClass, global: true, name: fast}
- {kind: StorageClass, global: true, name: unused}
- {kind: ClusterRole, global: true, name: wiki, release: wiki}
- kind: ClusterRoleBinding
  global: true
  name: wiki
  release: wiki
  roleRef: {kind: ClusterRole, name: wiki}
  subjects: [{kind: ServiceAccount, namespace: shop, name: wiki}]
- {kind: ServiceAccount, name: wiki, release: wiki}
- {kind: ConfigMap, name: shared, data: {colour: red}}
- {kind: Service, name: wiki, release: wiki, spec: {selector: {app: wiki}, clusterIP: 10.43.0.9, ports: [{port: 80, nodePort: 30080}]}}
- {kind: PersistentVolumeClaim, name: wiki, release: wiki, spec: {storageClassName: fast, volumeName: pvc-1}}
- kind: Deployment
  name: wiki
  release: wiki
  spec:
    replicas: 1
    template:
      metadata: {labels: {app: wiki}}
      spec:
        serviceAccountName: wiki
        hostname: one
        volumes: [{persistentVolumeClaim: {claimName: wiki}}, {configMap: {name: shared}}]
- {kind: Service, name: orders, spec: {selector: {app: orders}}}
- {kind: Ingress, name: orders, spec: {rules: [{http: {paths: [{backend: {service: {name: orders}}}]}}]}}
- {kind: PersistentVolumeClaim, name: data-orders-0, spec: {volumeName: pvc-2}}
- {kind: PersistentVolumeClaim, name: data-orders-old-0, spec: {volumeName: pvc-3}}
- kind: StatefulSet
  name: orders
  spec:
    replicas: 1
    volumeClaimTemplates: [{metadata: {name: data}}]
    template:
      metadata: {labels: {app: orders}}
      spec: {hostname: one, volumes: [{configMap: {name: shared}}]}
