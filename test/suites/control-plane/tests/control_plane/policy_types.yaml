# Warnings of kube-controller-manager 1.34.3 about policies that kube-apiserver 1.34.3 accepted. Numbers in type names,
# which are times there, are replaced by 1 for objects and 2 for parameters.
definition: {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "gadgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "gadgets", "singular": "gadget", "kind": "Gadget"}, "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"size": {"type": "integer"}, "ratio": {"type": "number"}, "on": {"type": "boolean"}, "name": {"type": "string"}, "blob": {"type": "string", "format": "byte"}, "wait": {"type": "string", "format": "duration"}, "when": {"type": "string", "format": "date-time"}, "port": {"x-kubernetes-int-or-string": true}, "free": {"x-kubernetes-preserve-unknown-fields": true}, "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}, "tags": {"type": "array", "items": {"type": "string"}}, "labels": {"type": "object", "additionalProperties": {"type": "string"}}, "any-thing": {"type": "string"}, "in": {"type": "string"}, "amount": {"type": "string", "format": "quantity"}, "inner": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}, "parts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"], "items": {"type": "object", "required": ["id"], "properties": {"id": {"type": "string"}, "count": {"type": "integer"}}}}}}, "status": {"type": "object", "properties": {"ready": {"type": "boolean"}}}}}}}, {"name": "v2", "served": true, "storage": false, "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "string"}}}}}}}]}}
policies:
- name: right
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1"}
  - {"expression": "object.metadata.name.startsWith('a')"}
  - {"expression": "has(object.spec.template.spec.securityContext)"}
- name: no-field
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas2 > 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'replicas2'
       | object.spec.replicas2 > 1
       | ...........^
- name: conformance
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > '1'"}
  - {"expression": "object.spec.replicas > 1", "messageExpression": "'wants replicas > 1, got ' + object.spec.replicas"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'
       | object.spec.replicas > '1'
       | .....................^
    spec.validations[1].messageExpression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:28: found no matching overload for '_+_' applied to '(string, int)'
       | 'wants replicas > 1, got ' + object.spec.replicas
       | ...........................^
- name: several-errors
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.foo == 1 || object.bar == 2 && object.spec.baz"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'foo'
       | object.foo == 1 || object.bar == 2 && object.spec.baz
       | ......^
      ERROR: <input>:1:26: undefined field 'bar'
       | object.foo == 1 || object.bar == 2 && object.spec.baz
       | .........................^
      ERROR: <input>:1:50: undefined field 'baz'
       | object.foo == 1 || object.bar == 2 && object.spec.baz
       | .................................................^
- name: lines
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1 &&\n  object.spec.nothing == 3\n  && object.metadata.uid == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:2:14: undefined field 'nothing'
       |   object.spec.nothing == 3
       | .............^
      ERROR: <input>:3:26: found no matching overload for '_==_' applied to '(string, int)'
       |   && object.metadata.uid == 1
       | .........................^
- name: two-kinds
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments", "statefulsets"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.serviceName == 'a'"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'serviceName'
       | object.spec.serviceName == 'a'
       | ...........^
- name: two-kinds-both
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["statefulsets", "deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.nope == 'a'"}
  - {"expression": "object.spec.replicas == 'a'"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'nope'
       | object.spec.nope == 'a'
       | ...........^

      apps/v1, Kind=StatefulSet: ERROR: <input>:1:12: undefined field 'nope'
       | object.spec.nope == 'a'
       | ...........^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.replicas == 'a'
       | .....................^

      apps/v1, Kind=StatefulSet: ERROR: <input>:1:22: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.replicas == 'a'
       | .....................^
- name: two-groups
  rules:
  - {"apiGroups": ["batch", "apps"], "apiVersions": ["v1"], "resources": ["deployments", "jobs"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1"}
  warnings:
    spec.validations[0].expression: |
      batch/v1, Kind=Job: ERROR: <input>:1:12: undefined field 'replicas'
       | object.spec.replicas > 1
       | ...........^
- name: wild-group
  rules:
  - {"apiGroups": ["*"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: wild-version
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["*"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: wild-resource
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["*"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: some-wild-resource
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["*/scale", "deployments", "deployments/status"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: unknown-resource
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["nothings", "deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: unknown-group
  rules:
  - {"apiGroups": ["nope.example.com"], "apiVersions": ["v1"], "resources": ["nothings"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: unserved-version
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1beta1", "v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: one-rule-wild
  rules:
  - {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["*"]}
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: core
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.containers.all(c, c.image == 1)"}
  - {"expression": "object.spec.containers.exists(c, c.imagee == 'a')"}
  - {"expression": "object.spec.containers[0].ports[0].containerPort == '80'"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:39: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.containers.all(c, c.image == 1)
       | ......................................^
    spec.validations[1].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:35: undefined field 'imagee'
       | object.spec.containers.exists(c, c.imagee == 'a')
       | ..................................^
    spec.validations[2].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:50: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.containers[0].ports[0].containerPort == '80'
       | .................................................^
- name: core-events
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["events"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Event: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      events.k8s.io/v1, Kind=Event: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: core-singular
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pod"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: core-upper
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["Deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: quantities
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.containers[0].resources.limits['cpu'] == 1"}
  - {"expression": "object.spec.containers[0].resources.limits['cpu'] == '1'"}
  - {"expression": "quantity(object.spec.containers[0].resources.limits['cpu']).isLessThan(quantity('1'))"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:36: undefined field 'limits'
       | object.spec.containers[0].resources.limits['cpu'] == 1
       | ...................................^
    spec.validations[1].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:36: undefined field 'limits'
       | object.spec.containers[0].resources.limits['cpu'] == '1'
       | ...................................^
    spec.validations[2].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:45: undefined field 'limits'
       | quantity(object.spec.containers[0].resources.limits['cpu']).isLessThan(quantity('1'))
       | ............................................^
- name: int-or-string
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["services"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.ports[0].targetPort == 1 || object.spec.ports[0].targetPort == 'a'"}
  - {"expression": "object.spec.ports[0].port == 'a'"}
  warnings:
    spec.validations[1].expression: |
      /v1, Kind=Service: ERROR: <input>:1:27: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.ports[0].port == 'a'
       | ..........................^
- name: times
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}
  validations:
  - {"expression": "object.metadata.creationTimestamp == 'a'"}
  - {"expression": "object.metadata.creationTimestamp > timestamp('2024-01-01T00:00:00Z')"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:35: found no matching overload for '_==_' applied to '(timestamp, string)'
       | object.metadata.creationTimestamp == 'a'
       | ..................................^
- name: bytes
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["*"]}
  validations:
  - {"expression": "object.data['a'] == 'b'"}
  - {"expression": "object.data['a'] == b'b'"}
  - {"expression": "object.data.a == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Secret: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(bytes, string)'
       | object.data['a'] == 'b'
       | .................^
    spec.validations[2].expression: |
      /v1, Kind=Secret: ERROR: <input>:1:15: found no matching overload for '_==_' applied to '(bytes, int)'
       | object.data.a == 1
       | ..............^
- name: maps
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}
  validations:
  - {"expression": "object.metadata.labels.a == 1"}
  - {"expression": "object.metadata.labels['a'] == 1"}
  - {"expression": "object.metadata.annotations.exists(k, k == 1)"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:26: found no matching overload for '_==_' applied to '(string, int)'
       | object.metadata.labels.a == 1
       | .........................^
    spec.validations[1].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:29: found no matching overload for '_==_' applied to '(string, int)'
       | object.metadata.labels['a'] == 1
       | ............................^
    spec.validations[2].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:41: found no matching overload for '_==_' applied to '(string, int)'
       | object.metadata.annotations.exists(k, k == 1)
       | ........................................^
- name: old
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "oldObject == null || oldObject.spec.replica == 1"}
  - {"expression": "object.spec.replicas == oldObject.spec.selector"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:36: undefined field 'replica'
       | oldObject == null || oldObject.spec.replica == 1
       | ...................................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_==_' applied to '(int, Deployment1.spec.selector)'
       | object.spec.replicas == oldObject.spec.selector
       | .....................^
- name: request
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "request.operation == object.spec.replicas"}
  - {"expression": "request.userInfo.groups.exists(g, g == object.spec.replicas)"}
  - {"expression": "request.options.nothing == 1"}
  - {"expression": "request.kind == object.spec"}
  - {"expression": "request == object"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(string, int)'
       | request.operation == object.spec.replicas
       | ..................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:37: found no matching overload for '_==_' applied to '(string, int)'
       | request.userInfo.groups.exists(g, g == object.spec.replicas)
       | ....................................^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:14: found no matching overload for '_==_' applied to '(kubernetes.GroupVersionKind, Deployment1.spec)'
       | request.kind == object.spec
       | .............^
    spec.validations[4].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:9: found no matching overload for '_==_' applied to '(kubernetes.AdmissionRequest, Deployment1)'
       | request == object
       | ........^
- name: namespace
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "namespaceObject.metadata.labels.a == object.spec.replicas"}
  - {"expression": "namespaceObject == object"}
  - {"expression": "namespaceObject.metadata == object.metadata"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:35: found no matching overload for '_==_' applied to '(string, int)'
       | namespaceObject.metadata.labels.a == object.spec.replicas
       | ..................................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:17: found no matching overload for '_==_' applied to '(kubernetes.Namespace, Deployment1)'
       | namespaceObject == object
       | ................^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:26: found no matching overload for '_==_' applied to '(kubernetes.NamespaceMetadata, Deployment1.metadata)'
       | namespaceObject.metadata == object.metadata
       | .........................^
- name: namespaces
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["namespaces"], "operations": ["*"]}
  validations:
  - {"expression": "namespaceObject == object"}
  - {"expression": "namespaceObject.metadata.UID == object.metadata.uid"}
  - {"expression": "object.metadata.UID == 'a'"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Namespace: ERROR: <input>:1:17: found no matching overload for '_==_' applied to '(kubernetes.Namespace, Namespace1)'
       | namespaceObject == object
       | ................^
    spec.validations[2].expression: |
      /v1, Kind=Namespace: ERROR: <input>:1:16: undefined field 'UID'
       | object.metadata.UID == 'a'
       | ...............^
- name: authorizer
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "authorizer.group('').resource('pods').check('get').allowed() == object.spec.replicas"}
  - {"expression": "authorizer == object.spec"}
  - {"expression": "authorizer.requestResource.check('get').allowed()"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:62: found no matching overload for '_==_' applied to '(bool, int)'
       | authorizer.group('').resource('pods').check('get').allowed() == object.spec.replicas
       | .............................................................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: found no matching overload for '_==_' applied to '(kubernetes.authorization.Authorizer, Deployment1.spec)'
       | authorizer == object.spec
       | ...........^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:11: unexpected failed resolution of 'kubernetes.authorization.Authorizer'
       | authorizer.requestResource.check('get').allowed()
       | ..........^
- name: authorizer-in-message
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1", "messageExpression": "string(object.spec.replicas2)"}
  warnings:
    spec.validations[0].messageExpression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:19: undefined field 'replicas2'
       | string(object.spec.replicas2)
       | ..................^
- name: message-type
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1", "messageExpression": "object.spec.replicas + 'a'"}
  - {"expression": "bool(object.spec.replicas)"}
  - {"expression": "dyn(object.spec.replicas) == 'a'"}
  warnings:
    spec.validations[0].messageExpression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_+_' applied to '(int, string)'
       | object.spec.replicas + 'a'
       | .....................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:5: found no matching overload for 'bool' applied to '(int)'
       | bool(object.spec.replicas)
       | ....^
- name: condition-of-params
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > params.data.n"}
  paramKind: {"apiVersion": "v1", "kind": "ConfigMap"}
  matchConditions:
  - {"name": "a", "expression": "params.nothing == 1"}
  variables:
  - {"name": "n", "expression": "params.data.n"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'
       | object.spec.replicas > params.data.n
       | .....................^
- name: params-config-map
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "params.data['a'] == 1"}
  - {"expression": "params.data.a == 'a' && object.spec.replicas == params.nothing"}
  paramKind: {"apiVersion": "v1", "kind": "ConfigMap"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(string, int)'
       | params.data['a'] == 1
       | .................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:55: undefined field 'nothing'
       | params.data.a == 'a' && object.spec.replicas == params.nothing
       | ......................................................^
- name: params-custom
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "params.spec.size == 'a'"}
  - {"expression": "object.spec.replicas <= params.spec.size"}
  - {"expression": "params.spec.siz == 1"}
  paramKind: {"apiVersion": "example.com/v1", "kind": "Gadget"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(int, string)'
       | params.spec.size == 'a'
       | .................^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'siz'
       | params.spec.siz == 1
       | ...........^
- name: params-unknown
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "params.data['a'] == 1 && object.nope"}
  paramKind: {"apiVersion": "example.com/v1", "kind": "Nothing"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:1: undeclared reference to 'params' (in container '')
       | params.data['a'] == 1 && object.nope
       | ^
      ERROR: <input>:1:32: undefined field 'nope'
       | params.data['a'] == 1 && object.nope
       | ...............................^
- name: params-same-kind
  rules:
  - {"apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["gadgets"], "operations": ["*"]}
  validations:
  - {"expression": "params.spec.size == object.spec.name"}
  - {"expression": "params == object"}
  - {"expression": "params.spec.parts == object.spec.parts"}
  paramKind: {"apiVersion": "example.com/v1", "kind": "Gadget"}
  warnings:
    spec.validations[0].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(int, string)'
       | params.spec.size == object.spec.name
       | .................^
    spec.validations[1].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:8: found no matching overload for '_==_' applied to '(Gadget2, Gadget1)'
       | params == object
       | .......^
    spec.validations[2].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(list(Gadget2.spec.parts.@idx), list(Gadget1.spec.parts.@idx))'
       | params.spec.parts == object.spec.parts
       | ..................^
- name: variables
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "variables.n > 'a'"}
  - {"expression": "variables.m == 1"}
  - {"expression": "variables.spec.nothing == 1"}
  - {"expression": "variables.bad == 1 && object.nope"}
  variables:
  - {"name": "n", "expression": "object.spec.replicas"}
  - {"name": "m", "expression": "variables.n + 1"}
  - {"name": "spec", "expression": "object.spec"}
  - {"name": "bad", "expression": "object.spec.nothing"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:13: found no matching overload for '_>_' applied to '(int, string)'
       | variables.n > 'a'
       | ............^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:29: undefined field 'nope'
       | variables.bad == 1 && object.nope
       | ............................^
- name: variables-after-bad
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "variables.next == 'a'"}
  - {"expression": "variables.bad == 1"}
  variables:
  - {"name": "bad", "expression": "object.spec.nothing"}
  - {"name": "next", "expression": "variables.bad"}
  - {"name": "fine", "expression": "1"}
- name: only-variables-wrong
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "true"}
  variables:
  - {"name": "bad", "expression": "object.spec.nothing"}
- name: conditions
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1"}
  matchConditions:
  - {"name": "a", "expression": "object.spec.nothing == 1"}
- name: annotations
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.replicas > 1"}
  auditAnnotations:
  - {"key": "a", "valueExpression": "string(object.spec.nothing)"}
- name: only-annotations
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  auditAnnotations:
  - {"key": "a", "valueExpression": "string(object.spec.nothing)"}
- name: custom
  rules:
  - {"apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["gadgets"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.size == 'a'"}
  - {"expression": "object.spec.ratio == 'a'"}
  - {"expression": "object.spec.on == 'a'"}
  - {"expression": "object.spec.blob == 'a'"}
  - {"expression": "object.spec.wait == 'a'"}
  - {"expression": "object.spec.when == 'a'"}
  - {"expression": "object.spec.port == 'a'"}
  - {"expression": "object.spec.free == 'a'"}
  - {"expression": "object.spec.open == 'a'"}
  - {"expression": "object.spec.open.x == 'a'"}
  - {"expression": "object.spec.tags == 'a'"}
  - {"expression": "object.spec.labels == 'a'"}
  - {"expression": "object.spec.any__dash__thing == 1"}
  - {"expression": "object.spec.__in__ == 1"}
  - {"expression": "object.spec.amount == 1"}
  - {"expression": "object.spec.inner == 'a'"}
  - {"expression": "object.spec.inner.metadata.name == 1"}
  - {"expression": "object.spec.inner.spec == 1"}
  - {"expression": "object.spec.parts == 'a'"}
  - {"expression": "object.spec.parts[0] == 'a'"}
  - {"expression": "object.spec == 'a'"}
  - {"expression": "object == 'a'"}
  - {"expression": "object.status.ready == 'a'"}
  - {"expression": "object.metadata == 'a'"}
  - {"expression": "object.metadata.labels.a == 1"}
  warnings:
    spec.validations[0].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.size == 'a'
       | .................^
    spec.validations[1].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(double, string)'
       | object.spec.ratio == 'a'
       | ..................^
    spec.validations[2].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:16: found no matching overload for '_==_' applied to '(bool, string)'
       | object.spec.on == 'a'
       | ...............^
    spec.validations[3].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(bytes, string)'
       | object.spec.blob == 'a'
       | .................^
    spec.validations[4].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(duration, string)'
       | object.spec.wait == 'a'
       | .................^
    spec.validations[5].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(timestamp, string)'
       | object.spec.when == 'a'
       | .................^
    spec.validations[7].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:12: undefined field 'free'
       | object.spec.free == 'a'
       | ...........^
    spec.validations[8].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(Gadget1.spec.open, string)'
       | object.spec.open == 'a'
       | .................^
    spec.validations[9].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:17: undefined field 'x'
       | object.spec.open.x == 'a'
       | ................^
    spec.validations[10].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_==_' applied to '(list(string), string)'
       | object.spec.tags == 'a'
       | .................^
    spec.validations[11].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:20: found no matching overload for '_==_' applied to '(map(string, string), string)'
       | object.spec.labels == 'a'
       | ...................^
    spec.validations[12].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:30: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.any__dash__thing == 1
       | .............................^
    spec.validations[13].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:20: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.__in__ == 1
       | ...................^
    spec.validations[14].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:20: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.amount == 1
       | ...................^
    spec.validations[15].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(Gadget1.spec.inner, string)'
       | object.spec.inner == 'a'
       | ..................^
    spec.validations[16].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:33: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.inner.metadata.name == 1
       | ................................^
    spec.validations[17].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:18: undefined field 'spec'
       | object.spec.inner.spec == 1
       | .................^
    spec.validations[18].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(list(Gadget1.spec.parts.@idx), string)'
       | object.spec.parts == 'a'
       | ..................^
    spec.validations[19].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:22: found no matching overload for '_==_' applied to '(Gadget1.spec.parts.@idx, string)'
       | object.spec.parts[0] == 'a'
       | .....................^
    spec.validations[20].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(Gadget1.spec, string)'
       | object.spec == 'a'
       | ............^
    spec.validations[21].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:8: found no matching overload for '_==_' applied to '(Gadget1, string)'
       | object == 'a'
       | .......^
    spec.validations[22].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:21: found no matching overload for '_==_' applied to '(bool, string)'
       | object.status.ready == 'a'
       | ....................^
    spec.validations[23].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:17: found no matching overload for '_==_' applied to '(Gadget1.metadata, string)'
       | object.metadata == 'a'
       | ................^
    spec.validations[24].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:26: found no matching overload for '_==_' applied to '(string, int)'
       | object.metadata.labels.a == 1
       | .........................^
- name: custom-versions
  rules:
  - {"apiGroups": ["example.com"], "apiVersions": ["v1", "v2"], "resources": ["gadgets"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.size > 1"}
  warnings:
    spec.validations[0].expression: |
      example.com/v2, Kind=Gadget: ERROR: <input>:1:18: found no matching overload for '_>_' applied to '(string, int)'
       | object.spec.size > 1
       | .................^
- name: definitions
  rules:
  - {"apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"], "resources": ["customresourcedefinitions"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.nothing == 1"}
  - {"expression": "object.spec.versions[0].schema.openAPIV3Schema.not.type == 1"}
  - {"expression": "object.spec.versions[0].schema.openAPIV3Schema.properties['a'].not == 1"}
  - {"expression": "object.spec.versions[0].schema.openAPIV3Schema.items == 1"}
  - {"expression": "object.spec.versions[0].schema.openAPIV3Schema.default == 1"}
  warnings:
    spec.validations[0].expression: |
      apiextensions.k8s.io/v1, Kind=CustomResourceDefinition: ERROR: <input>:1:12: undefined field 'nothing'
       | object.spec.nothing == 1
       | ...........^
    spec.validations[1].expression: |
      apiextensions.k8s.io/v1, Kind=CustomResourceDefinition: ERROR: <input>:1:51: undefined field 'type'
       | object.spec.versions[0].schema.openAPIV3Schema.not.type == 1
       | ..................................................^
    spec.validations[2].expression: |
      apiextensions.k8s.io/v1, Kind=CustomResourceDefinition: ERROR: <input>:1:63: undefined field 'not'
       | object.spec.versions[0].schema.openAPIV3Schema.properties['a'].not == 1
       | ..............................................................^
    spec.validations[3].expression: |
      apiextensions.k8s.io/v1, Kind=CustomResourceDefinition: ERROR: <input>:1:47: undefined field 'items'
       | object.spec.versions[0].schema.openAPIV3Schema.items == 1
       | ..............................................^
    spec.validations[4].expression: |
      apiextensions.k8s.io/v1, Kind=CustomResourceDefinition: ERROR: <input>:1:47: undefined field 'default'
       | object.spec.versions[0].schema.openAPIV3Schema.default == 1
       | ..............................................^
- name: raw
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["controllerrevisions"], "operations": ["*"]}
  validations:
  - {"expression": "object.data.x == 1"}
  - {"expression": "object.data == 'a'"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=ControllerRevision: ERROR: <input>:1:12: undefined field 'x'
       | object.data.x == 1
       | ...........^
    spec.validations[1].expression: |
      apps/v1, Kind=ControllerRevision: ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(ControllerRevision1.data, string)'
       | object.data == 'a'
       | ............^
- name: managed
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.metadata.managedFields[0].fieldsV1.a == 1"}
  - {"expression": "object.metadata.managedFields[0].nothing == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:42: undefined field 'a'
       | object.metadata.managedFields[0].fieldsV1.a == 1
       | .........................................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:33: undefined field 'nothing'
       | object.metadata.managedFields[0].nothing == 1
       | ................................^
- name: eleven
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps", "endpoints", "limitranges", "namespaces", "nodes", "persistentvolumes", "pods", "podtemplates", "secrets", "services", "serviceaccounts", "replicationcontrollers"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=ConfigMap: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Endpoints: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=LimitRange: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Namespace: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Node: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=PersistentVolume: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Pod: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=PodTemplate: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=ReplicationController: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Secret: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: ten-a-rule
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps", "endpoints", "limitranges", "namespaces", "nodes", "persistentvolumes"], "operations": ["*"]}
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments", "daemonsets", "replicasets", "statefulsets", "controllerrevisions"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=ConfigMap: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Endpoints: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=LimitRange: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Namespace: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=Node: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      /v1, Kind=PersistentVolume: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      apps/v1, Kind=ControllerRevision: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      apps/v1, Kind=DaemonSet: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      apps/v1, Kind=ReplicaSet: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^

      apps/v1, Kind=StatefulSet: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: repeated-kind
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
- name: syntax-of-types
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.template.spec == object.spec"}
  - {"expression": "object.spec.template.spec.containers == object.spec.template.spec.volumes"}
  - {"expression": "object.spec.template.spec.containers[0] == 1"}
  - {"expression": "[object.spec, object.metadata] == [1]"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:27: found no matching overload for '_==_' applied to '(Deployment1.spec.template.spec, Deployment1.spec)'
       | object.spec.template.spec == object.spec
       | ..........................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:38: found no matching overload for '_==_' applied to '(list(Deployment1.spec.template.spec.containers.@idx), list(Deployment1.spec.template.spec.volumes.@idx))'
       | object.spec.template.spec.containers == object.spec.template.spec.volumes
       | .....................................^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:41: found no matching overload for '_==_' applied to '(Deployment1.spec.template.spec.containers.@idx, int)'
       | object.spec.template.spec.containers[0] == 1
       | ........................................^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:21: expected type 'Deployment1.spec' but found 'Deployment1.metadata'
       | [object.spec, object.metadata] == [1]
       | ....................^
- name: autoscaling
  rules:
  - {"apiGroups": ["autoscaling"], "apiVersions": ["v1", "v2"], "resources": ["horizontalpodautoscalers"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.metrics.size() == 1"}
  warnings:
    spec.validations[0].expression: |
      autoscaling/v1, Kind=HorizontalPodAutoscaler: ERROR: <input>:1:12: undefined field 'metrics'
       | object.spec.metrics.size() == 1
       | ...........^
- name: reviews
  rules:
  - {"apiGroups": ["authorization.k8s.io"], "apiVersions": ["v1"], "resources": ["subjectaccessreviews"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      authorization.k8s.io/v1, Kind=SubjectAccessReview: ERROR: <input>:1:12: undefined field 'nope'
       | object.spec.nope == 1
       | ...........^
- name: long
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.template.spec.containers.all(container, container.securityContext.runAsNonRoot == 'true' && container.resources.requests.size() > 0 && container.name.matches('^[a-z]+$') && container.nothing)"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:92: found no matching overload for '_==_' applied to '(bool, string)'
       | object.spec.template.spec.containers.all(container, container.securityContext.runAsNonRoot == 'true' && container.resources.requests.size() > 0 && container.name.matches('^[a-z]+$') && container.nothing)
       | ...........................................................................................^
      ERROR: <input>:1:124: undefined field 'requests'
       | object.spec.template.spec.containers.all(container, container.securityContext.runAsNonRoot == 'true' && container.resources.requests.size() > 0 && container.name.matches('^[a-z]+$') && container.nothing)
       | ...........................................................................................................................^
      ERROR: <input>:1:195: undefined field 'nothing'
       | object.spec.template.spec.containers.all(container, container.securityContext.runAsNonRoot == 'true' && container.resources.requests.size() > 0 && container.name.matches('^[a-z]+$') && container.nothing)
       | ..................................................................................................................................................................................................^
- name: wide
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "'ä€😀' == object.spec.nothing"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:21: undefined field 'nothing'
       | 'ä€😀' == object.spec.nothing
       | .．．．................^
- name: optional
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.?spec.?replicas.orValue('a') == 'a'"}
  - {"expression": "object.spec.?nothing.hasValue()"}
  - {"expression": "has(object.nothing)"}
  - {"expression": "has(object.spec.nothing.more)"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:31: found no matching overload for 'orValue' applied to 'optional_type(int).(string)'
       | object.?spec.?replicas.orValue('a') == 'a'
       | ..............................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'nothing'
       | object.spec.?nothing.hasValue()
       | ...........^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:4: undefined field 'nothing'
       | has(object.nothing)
       | ...^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:16: undefined field 'nothing'
       | has(object.spec.nothing.more)
       | ...............^
- name: empty-doc-kind
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["bindings"], "operations": ["*"]}
  validations:
  - {"expression": "object.target == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Binding: ERROR: <input>:1:15: found no matching overload for '_==_' applied to '(Binding1.target, int)'
       | object.target == 1
       | ..............^
- name: mixed
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "'%s %s'.format([object.spec.replicas, object.metadata.name]) == object.spec.replicas"}
  - {"expression": "[object.spec.replicas, object.metadata.name].size() == 2"}
  - {"expression": "{'a': object.spec.replicas, 'b': object.metadata.name} == {}"}
  - {"expression": "object.spec.replicas in ['a']"}
  - {"expression": "object.metadata.name in object.spec"}
  - {"expression": "object.spec.template.spec.nodeSelector[1] == 'a'"}
  - {"expression": "object.spec.template.spec.containers['a'].name == 'a'"}
  - {"expression": "object.spec.replicas ? true : false"}
  - {"expression": "object.metadata.name.startsWith(object.spec.replicas)"}
  - {"expression": "object.metadata.name.foo == 1"}
  - {"expression": "object.spec.replicas.foo == 1"}
  - {"expression": "size(object.spec.replicas) == 1"}
  - {"expression": "!object.spec.replicas"}
  - {"expression": "object.spec.all(x, true)"}
  - {"expression": "object.metadata.finalizers.map(f, f + 1) == []"}
  - {"expression": "int(object.metadata.name) > 1 && object.metadata.generation > 1u"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:62: found no matching overload for '_==_' applied to '(string, int)'
       | '%s %s'.format([object.spec.replicas, object.metadata.name]) == object.spec.replicas
       | .............................................................^
    spec.validations[1].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:39: expected type 'int' but found 'string'
       | [object.spec.replicas, object.metadata.name].size() == 2
       | ......................................^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:49: expected type 'int' but found 'string'
       | {'a': object.spec.replicas, 'b': object.metadata.name} == {}
       | ................................................^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '@in' applied to '(int, list(string))'
       | object.spec.replicas in ['a']
       | .....................^
    spec.validations[4].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '@in' applied to '(string, Deployment1.spec)'
       | object.metadata.name in object.spec
       | .....................^
    spec.validations[5].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:39: found no matching overload for '_[_]' applied to '(map(string, string), int)'
       | object.spec.template.spec.nodeSelector[1] == 'a'
       | ......................................^
    spec.validations[6].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:37: found no matching overload for '_[_]' applied to '(list(Deployment1.spec.template.spec.containers.@idx), string)'
       | object.spec.template.spec.containers['a'].name == 'a'
       | ....................................^
    spec.validations[7].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_?_:_' applied to '(int, bool, bool)'
       | object.spec.replicas ? true : false
       | .....................^
    spec.validations[8].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:32: found no matching overload for 'startsWith' applied to 'string.(int)'
       | object.metadata.name.startsWith(object.spec.replicas)
       | ...............................^
    spec.validations[9].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:21: type 'string' does not support field selection
       | object.metadata.name.foo == 1
       | ....................^
    spec.validations[10].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:21: type 'int' does not support field selection
       | object.spec.replicas.foo == 1
       | ....................^
    spec.validations[11].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:5: found no matching overload for 'size' applied to '(int)'
       | size(object.spec.replicas) == 1
       | ....^
    spec.validations[12].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:1: found no matching overload for '!_' applied to '(int)'
       | !object.spec.replicas
       | ^
    spec.validations[13].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:7: expression of type 'Deployment1.spec' cannot be range of a comprehension (must be list, map, or dynamic)
       | object.spec.all(x, true)
       | ......^
    spec.validations[14].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:37: found no matching overload for '_+_' applied to '(string, int)'
       | object.metadata.finalizers.map(f, f + 1) == []
       | ....................................^
- name: statuses
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.status.conditions.exists(c, c.lastTransitionTime > c.type)"}
  - {"expression": "object.spec.strategy.rollingUpdate.maxSurge > 1"}
  - {"expression": "object.spec.strategy.type == 1"}
  - {"expression": "object.spec.progressDeadlineSeconds == 1.5"}
  - {"expression": "object.apiVersion == 1"}
  - {"expression": "object.kind == 1"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:57: found no matching overload for '_>_' applied to '(timestamp, string)'
       | object.status.conditions.exists(c, c.lastTransitionTime > c.type)
       | ........................................................^
    spec.validations[2].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:27: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.strategy.type == 1
       | ..........................^
    spec.validations[3].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:37: found no matching overload for '_==_' applied to '(int, double)'
       | object.spec.progressDeadlineSeconds == 1.5
       | ....................................^
    spec.validations[4].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(string, int)'
       | object.apiVersion == 1
       | ..................^
    spec.validations[5].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(string, int)'
       | object.kind == 1
       | ............^
- name: probes
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.containers[0].livenessProbe.httpGet.port == 'a' && object.spec.containers[0].livenessProbe.httpGet.portt == 'a'"}
  - {"expression": "object.spec.volumes[0].emptyDir.sizeLimit == '1'"}
  - {"expression": "object.spec.overhead == {}"}
  - {"expression": "object.spec.securityContext.runAsUser == 'a'"}
  - {"expression": "object.spec.tolerations[0].tolerationSeconds > '1'"}
  - {"expression": "object.spec.volumes[0].csi.volumeAttributes.a == 1"}
  - {"expression": "object.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key == 1"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:111: undefined field 'portt'
       | object.spec.containers[0].livenessProbe.httpGet.port == 'a' && object.spec.containers[0].livenessProbe.httpGet.portt == 'a'
       | ..............................................................................................................^
    spec.validations[1].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:32: undefined field 'sizeLimit'
       | object.spec.volumes[0].emptyDir.sizeLimit == '1'
       | ...............................^
    spec.validations[2].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:12: undefined field 'overhead'
       | object.spec.overhead == {}
       | ...........^
    spec.validations[3].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:39: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.securityContext.runAsUser == 'a'
       | ......................................^
    spec.validations[4].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:46: found no matching overload for '_>_' applied to '(int, string)'
       | object.spec.tolerations[0].tolerationSeconds > '1'
       | .............................................^
    spec.validations[5].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:47: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.volumes[0].csi.volumeAttributes.a == 1
       | ..............................................^
    spec.validations[6].expression: |
      /v1, Kind=Pod: ERROR: <input>:1:127: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key == 1
       | ..............................................................................................................................^
- name: quota
  rules:
  - {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["resourcequotas", "limitranges", "persistentvolumeclaims"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.hard == {}"}
  - {"expression": "object.spec.limits[0].max == {}"}
  - {"expression": "object.spec.resources.requests.storage == ''"}
  warnings:
    spec.validations[0].expression: |
      /v1, Kind=LimitRange: ERROR: <input>:1:12: undefined field 'hard'
       | object.spec.hard == {}
       | ...........^

      /v1, Kind=PersistentVolumeClaim: ERROR: <input>:1:12: undefined field 'hard'
       | object.spec.hard == {}
       | ...........^

      /v1, Kind=ResourceQuota: ERROR: <input>:1:12: undefined field 'hard'
       | object.spec.hard == {}
       | ...........^
    spec.validations[1].expression: |
      /v1, Kind=LimitRange: ERROR: <input>:1:22: undefined field 'max'
       | object.spec.limits[0].max == {}
       | .....................^

      /v1, Kind=PersistentVolumeClaim: ERROR: <input>:1:12: undefined field 'limits'
       | object.spec.limits[0].max == {}
       | ...........^

      /v1, Kind=ResourceQuota: ERROR: <input>:1:12: undefined field 'limits'
       | object.spec.limits[0].max == {}
       | ...........^
    spec.validations[2].expression: |
      /v1, Kind=LimitRange: ERROR: <input>:1:12: undefined field 'resources'
       | object.spec.resources.requests.storage == ''
       | ...........^

      /v1, Kind=PersistentVolumeClaim: ERROR: <input>:1:22: undefined field 'requests'
       | object.spec.resources.requests.storage == ''
       | .....................^

      /v1, Kind=ResourceQuota: ERROR: <input>:1:12: undefined field 'resources'
       | object.spec.resources.requests.storage == ''
       | ...........^
- name: roles
  rules:
  - {"apiGroups": ["rbac.authorization.k8s.io"], "apiVersions": ["v1"], "resources": ["clusterroles", "clusterrolebindings"], "operations": ["*"]}
  validations:
  - {"expression": "object.rules.exists(r, r.verbs == '*')"}
  - {"expression": "object.roleRef.name == 1"}
  warnings:
    spec.validations[0].expression: |
      rbac.authorization.k8s.io/v1, Kind=ClusterRole: ERROR: <input>:1:32: found no matching overload for '_==_' applied to '(list(string), string)'
       | object.rules.exists(r, r.verbs == '*')
       | ...............................^

      rbac.authorization.k8s.io/v1, Kind=ClusterRoleBinding: ERROR: <input>:1:7: undefined field 'rules'
       | object.rules.exists(r, r.verbs == '*')
       | ......^
    spec.validations[1].expression: |
      rbac.authorization.k8s.io/v1, Kind=ClusterRole: ERROR: <input>:1:7: undefined field 'roleRef'
       | object.roleRef.name == 1
       | ......^

      rbac.authorization.k8s.io/v1, Kind=ClusterRoleBinding: ERROR: <input>:1:21: found no matching overload for '_==_' applied to '(string, int)'
       | object.roleRef.name == 1
       | ....................^
- name: own-kind
  rules:
  - {"apiGroups": ["admissionregistration.k8s.io"], "apiVersions": ["v1"], "resources": ["validatingadmissionpolicies"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.failurePolicy == 1"}
  - {"expression": "object.spec.paramKind == 1"}
  warnings:
    spec.validations[0].expression: |
      admissionregistration.k8s.io/v1, Kind=ValidatingAdmissionPolicy: ERROR: <input>:1:27: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.failurePolicy == 1
       | ..........................^
    spec.validations[1].expression: |
      admissionregistration.k8s.io/v1, Kind=ValidatingAdmissionPolicy: ERROR: <input>:1:23: found no matching overload for '_==_' applied to '(ValidatingAdmissionPolicy1.spec.paramKind, int)'
       | object.spec.paramKind == 1
       | ......................^
- name: leases
  rules:
  - {"apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "resources": ["leases"], "operations": ["*"]}
  validations:
  - {"expression": "object.spec.renewTime == 'a'"}
  - {"expression": "object.spec.leaseDurationSeconds == 'a'"}
  warnings:
    spec.validations[0].expression: |
      coordination.k8s.io/v1, Kind=Lease: ERROR: <input>:1:23: found no matching overload for '_==_' applied to '(timestamp, string)'
       | object.spec.renewTime == 'a'
       | ......................^
    spec.validations[1].expression: |
      coordination.k8s.io/v1, Kind=Lease: ERROR: <input>:1:34: found no matching overload for '_==_' applied to '(int, string)'
       | object.spec.leaseDurationSeconds == 'a'
       | .................................^
- name: custom-metadata
  rules:
  - {"apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["gadgets"], "operations": ["*"]}
  validations:
  - {"expression": "object.metadata.managedFields == 1"}
  - {"expression": "object.kind == 1"}
  - {"expression": "object.spec.inner.kind == 1"}
  - {"expression": "object.spec.inner.metadata.labels == 1"}
  - {"expression": "object.nothing == 1"}
  - {"expression": "object.spec.nothing == 1"}
  warnings:
    spec.validations[0].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:31: found no matching overload for '_==_' applied to '(list(Gadget1.metadata.managedFields.@idx), int)'
       | object.metadata.managedFields == 1
       | ..............................^
    spec.validations[1].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(string, int)'
       | object.kind == 1
       | ............^
    spec.validations[2].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:24: found no matching overload for '_==_' applied to '(string, int)'
       | object.spec.inner.kind == 1
       | .......................^
    spec.validations[3].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:35: found no matching overload for '_==_' applied to '(map(string, string), int)'
       | object.spec.inner.metadata.labels == 1
       | ..................................^
    spec.validations[4].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:7: undefined field 'nothing'
       | object.nothing == 1
       | ......^
    spec.validations[5].expression: |
      example.com/v1, Kind=Gadget: ERROR: <input>:1:12: undefined field 'nothing'
       | object.spec.nothing == 1
       | ...........^
- name: no-version-list
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v2"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: params-unserved-version
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "params.spec.size == object.spec.replicas && object.nope == 1"}
  paramKind: {"apiVersion": "example.com/v9", "kind": "Gadget"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:1: undeclared reference to 'params' (in container '')
       | params.spec.size == object.spec.replicas && object.nope == 1
       | ^
      ERROR: <input>:1:51: undefined field 'nope'
       | params.spec.size == object.spec.replicas && object.nope == 1
       | ..................................................^
- name: params-list-kind
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["*"]}
  validations:
  - {"expression": "params.items == 1"}
  paramKind: {"apiVersion": "v1", "kind": "ConfigMapList"}
  warnings:
    spec.validations[0].expression: |
      apps/v1, Kind=Deployment: ERROR: <input>:1:14: found no matching overload for '_==_' applied to '(list(ConfigMapList2.items.@idx), int)'
       | params.items == 1
       | .............^
- name: only-params-wrong
  rules:
  - {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["*"]}
  validations:
  - {"expression": "params.data.a == 1"}
  paramKind: {"apiVersion": "v1", "kind": "ConfigMap"}
- name: scale
  rules:
  - {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments/scale"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
- name: events-group
  rules:
  - {"apiGroups": ["events.k8s.io"], "apiVersions": ["v1"], "resources": ["events"], "operations": ["*"]}
  validations:
  - {"expression": "object.nope == 1"}
  warnings:
    spec.validations[0].expression: |
      events.k8s.io/v1, Kind=Event: ERROR: <input>:1:7: undefined field 'nope'
       | object.nope == 1
       | ......^
