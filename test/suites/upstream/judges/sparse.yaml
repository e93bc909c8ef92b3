# The cases of sparse.py.
parts:
- &conditions {conditions: [{type: Odd, status: "True"}]}
- &containers [{name: a, image: a, readinessProbe: {httpGet: {port: 1, httpHeaders: [{name: a}]}}, livenessProbe: {grpc: {port: 1}}}]
- &template {metadata: {labels: {a: b}}, spec: {containers: *containers}}
- &workload {selector: {matchLabels: {a: b}}, template: *template}
- &job {template: {spec: {restartPolicy: Never, containers: *containers}}}
- &claim {accessModes: [ReadWriteOnce], storageClassName: a, resources: {requests: {storage: 1}}, dataSource: {kind: PersistentVolumeClaim, name: a}}
objects:
- kind: Namespace
  at: /api/v1/namespaces
  status: *conditions
- kind: ServiceAccount
  at: /api/v1/namespaces/NAME/serviceaccounts
  subresources: {token: {spec: {audiences: [a]}}}
- kind: ClusterRole
  at: /apis/rbac.authorization.k8s.io/v1/clusterroles
  object: {rules: [{verbs: [get], apiGroups: [""], resources: [things/status, "*/scale", toys, "parts/*", a/b/c]}, {verbs: [get], nonResourceURLs: ["/a/**", "/b*c"]}]}
- kind: ClusterRoleBinding
  at: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  object: {roleRef: {kind: ClusterRole, name: NAME}, subjects: [{kind: User, name: NAME}]}
- kind: Role
  at: /apis/rbac.authorization.k8s.io/v1/namespaces/NAME/roles
  object: {rules: []}
- kind: Event
  at: /api/v1/namespaces/NAME/events
  views: [/apis/events.k8s.io/v1/namespaces/NAME/events]
  object: {involvedObject: {namespace: NAME}, series: {}, firstTimestamp: "0001-01-01T00:00:00Z"}
- kind: Event
  at: /apis/events.k8s.io/v1/namespaces/default/events
  views: [/api/v1/namespaces/default/events]
  object: {eventTime: "2030-01-01T00:00:00.000000Z", reportingController: a, reportingInstance: a, action: a, reason: a, type: Normal}
- kind: Pod
  at: /api/v1/namespaces/NAME/pods
  watched: true
  object: {spec: {serviceAccountName: NAME, containers: *containers, volumes: [{name: a, projected: {}}, {name: b, ephemeral: {volumeClaimTemplate: {spec: *claim}}}]}}
  status: {<<: *conditions, containerStatuses: [{name: a, state: {running: {}}, lastState: {terminated: {}}}]}
- kind: Node
  at: /api/v1/nodes
  status: {<<: *conditions, images: [{}], nodeInfo: {bootID: a}, volumesAttached: [{name: a}], runtimeHandlers: [{}]}
- kind: Service
  at: /api/v1/namespaces/NAME/services
  object: {spec: {type: LoadBalancer, ports: [{port: 1}]}}
  status: {loadBalancer: {ingress: [{hostname: a, ports: [{port: 1}]}]}}
- kind: Secret
  at: /api/v1/namespaces/NAME/secrets
  object: {data: {a: null, b: ""}}
- kind: LimitRange
  at: /api/v1/namespaces/NAME/limitranges
- kind: ResourceQuota
  at: /api/v1/namespaces/NAME/resourcequotas
- kind: PersistentVolumeClaim
  at: /api/v1/namespaces/NAME/persistentvolumeclaims
  object: {spec: *claim}
  status: *conditions
- kind: PersistentVolume
  at: /api/v1/persistentvolumes
  object: {spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, azureFile: {secretName: a, shareName: a}}}
- kind: ReplicationController
  at: /api/v1/namespaces/NAME/replicationcontrollers
  object: {spec: {template: *template}}
  status: *conditions
  subresources: {scale: null}
- kind: Deployment
  at: /apis/apps/v1/namespaces/NAME/deployments
  watched: true
  object: {spec: {<<: *workload, replicas: 0}}
  status: *conditions
  subresources: {scale: null}
- kind: ReplicaSet
  at: /apis/apps/v1/namespaces/NAME/replicasets
  object: {spec: *workload}
  status: *conditions
- kind: DaemonSet
  at: /apis/apps/v1/namespaces/NAME/daemonsets
  object: {spec: *workload}
  status: *conditions
- kind: StatefulSet
  at: /apis/apps/v1/namespaces/NAME/statefulsets
  object: {spec: {<<: *workload, ordinals: {}, volumeClaimTemplates: [{metadata: {name: a}, spec: *claim}]}}
  status: *conditions
- kind: ControllerRevision
  at: /apis/apps/v1/namespaces/NAME/controllerrevisions
  object: {data: {a: null}}
- kind: Job
  at: /apis/batch/v1/namespaces/NAME/jobs
  object: {spec: {<<: *job, podFailurePolicy: {}}}
  status: *conditions
- kind: CronJob
  at: /apis/batch/v1/namespaces/NAME/cronjobs
  object: {spec: {schedule: "@daily", jobTemplate: {spec: *job}}}
- kind: HorizontalPodAutoscaler
  at: /apis/autoscaling/v1/namespaces/NAME/horizontalpodautoscalers
  views: [/apis/autoscaling/v2/namespaces/NAME/horizontalpodautoscalers]
  object: {spec: {maxReplicas: 1, targetCPUUtilizationPercentage: 50, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}}}
  status: {desiredReplicas: 1}
- kind: PodDisruptionBudget
  at: /apis/policy/v1/namespaces/NAME/poddisruptionbudgets
  status: {expectedPods: 1}
- kind: EndpointSlice
  at: /apis/discovery.k8s.io/v1/namespaces/NAME/endpointslices
  watched: true
  object: {addressType: IPv4, endpoints: []}
- kind: Ingress
  at: /apis/networking.k8s.io/v1/namespaces/NAME/ingresses
  object: {spec: {ingressClassName: a, defaultBackend: {resource: {kind: A, name: a}}}}
- kind: NetworkPolicy
  at: /apis/networking.k8s.io/v1/namespaces/NAME/networkpolicies
- kind: Lease
  at: /apis/coordination.k8s.io/v1/namespaces/NAME/leases
- kind: PriorityClass
  at: /apis/scheduling.k8s.io/v1/priorityclasses
- kind: CSINode
  at: /apis/storage.k8s.io/v1/csinodes
  object: {spec: {drivers: [{name: a, nodeID: a}]}}
- kind: VolumeAttachment
  at: /apis/storage.k8s.io/v1/volumeattachments
  object: {spec: {attacher: a, nodeName: a, source: {persistentVolumeName: a}}}
  status: {attachError: {}}
- kind: ResourceClaim
  at: /apis/resource.k8s.io/v1/namespaces/NAME/resourceclaims
- kind: ResourceSlice
  at: /apis/resource.k8s.io/v1/resourceslices
  object: {spec: {driver: a.example, nodeName: a, pool: {name: a, resourceSliceCount: 1}, devices: [{name: a, capacity: {a: {}}}]}}
questions:
- {resource: things/status}
- {resource: things, subresource: status}
- {resource: things/status, subresource: status}
- {resource: things}
- {resource: things/scale}
- {resource: things/a, subresource: scale}
- {resource: "*/scale"}
- {subresource: scale}
- {resource: toys/}
- {resource: toys/status}
- {resource: Toys}
- {resource: toys, verb: "*"}
- {resource: toys, group: "*"}
- {resource: toys, version: "*", namespace: a, name: a}
- {resource: toys, fieldSelector: {requirements: [{key: a, operator: In, values: [b]}]}}
- {resource: parts, subresource: a}
- {resource: "parts/*"}
- {resource: a/b, subresource: c}
- {resource: a, subresource: b/c}
- {resource: "*"}
- {path: /a/b}
- {path: /a}
- {path: /bac}
- {path: /a/b, verb: GET}
others:
- [POST, /apis/authentication.k8s.io/v1/tokenreviews, {spec: {token: a}}]
- [POST, /apis/authorization.k8s.io/v1/selfsubjectaccessreviews, {spec: {resourceAttributes: {}}}]
- [POST, /apis/authorization.k8s.io/v1/selfsubjectrulesreviews, {}]
- [POST, /apis/authorization.k8s.io/v1/namespaces/NAME/localsubjectaccessreviews, {spec: {user: NAME, resourceAttributes: {namespace: NAME, verb: get, resource: things/status}}}]
- [POST, /apis/authorization.k8s.io/v1/namespaces/NAME/localsubjectaccessreviews, {spec: {user: NAME, resourceAttributes: {verb: get, resource: toys}}}]
- [POST, /api/v1/namespaces/NAME/pods/NAME/binding, {metadata: {name: NAME}, target: {name: a}}]
- [GET, /api/v1/namespaces/NAME/podtemplates]
- [DELETE, /api/v1/namespaces/NAME/podtemplates]
- [GET, /api]
- [GET, /apis/batch]
- [GET, /apis/batch/v1]
