# A ServiceAccount that may edit its own namespace, and read definitions.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: $name}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: $name, namespace: $name}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: $name, namespace: $name}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
  subjects: [{kind: ServiceAccount, name: $name, namespace: $name}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: $name}
  rules: [{apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: $name}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: $name}
  subjects: [{kind: ServiceAccount, name: $name, namespace: $name}]
