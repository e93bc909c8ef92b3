name: kubectl takes over what its client-side apply set
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{"apiVersion":"v1","kind":"Thing","metadata":{"name":"thing"},"spec":{"name":"x","count":3}}'}}
    spec: {name: x, count: 3}
- {apply: kubectl, with: {spec: {name: x, count: 5}}}
object:
  metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": "{\"apiVersion\":\"v1\",\"kind\":\"Thing\",\"metadata\":{\"name\":\"thing\"},\"spec\":{\"count\":5,\"name\":\"x\"}}\n"}}
  spec: {name: x, count: 5}
owners:
  kubectl Apply: [.spec.count, .spec.name]
  kubectl-client-side-apply Update: [.metadata.annotations, '.metadata.annotations.kubectl.kubernetes.io/last-applied-configuration', .spec.name]
---
name: not under another name
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{"apiVersion":"v1","kind":"Thing","metadata":{"name":"thing"},"spec":{"count":3}}'}}
    spec: {count: 3}
- {apply: other, with: {spec: {count: 5}}, conflicts: ['"kubectl-client-side-apply" using v1 .spec.count']}
---
name: not what somebody changed since
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{"apiVersion":"v1","kind":"Thing","metadata":{"name":"thing"},"spec":{"name":"x","count":3}}'}}
    spec: {name: x, count: 3}
- {patch: scaler, with: {spec: {count: 7}}}
- {apply: kubectl, with: {spec: {name: xx, count: 5}}, conflicts: ['"scaler" using v1 .spec.count']}
---
name: not what was not in the last configuration
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{"apiVersion":"v1","kind":"Thing","metadata":{"name":"thing"},"spec":{"name":"x"}}'}}
    spec: {name: x, count: 3}
- {apply: kubectl, with: {spec: {count: 5}}, conflicts: ['"kubectl-client-side-apply" using v1 .spec.count']}
---
name: not without the annotation
steps:
- {create: kubectl-client-side-apply, with: {spec: {count: 3}}}
- {apply: kubectl, with: {spec: {count: 5}}, conflicts: ['"kubectl-client-side-apply" using v1 .spec.count']}
---
name: not from a configuration of another version
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{"apiVersion":"v2","kind":"Thing","metadata":{"name":"thing"},"spec":{"count":3}}'}}
    spec: {count: 3}
- {apply: kubectl, with: {spec: {count: 5}}, conflicts: ['"kubectl-client-side-apply" using v1 .spec.count']}
---
name: not from a configuration that cannot be read
steps:
- create: kubectl-client-side-apply
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": 'huh'}}
    spec: {count: 3}
- {apply: kubectl, with: {spec: {count: 5}}, conflicts: ['"kubectl-client-side-apply" using v1 .spec.count']}
---
name: kubectl keeps the annotation up to date
steps:
- create: u
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{}'}}
    spec: {name: x}
- {apply: kubectl, with: {spec: {value: a<b}}}
object:
  metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": "{\"apiVersion\":\"v1\",\"kind\":\"Thing\",\"metadata\":{\"name\":\"thing\"},\"spec\":{\"value\":\"a\\u003cb\"}}\n"}}
  spec: {name: x, value: a<b}
---
name: others leave the annotation alone
steps:
- create: u
  with:
    metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{}'}}
- {apply: other, with: {spec: {value: v}}}
object:
  metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": '{}'}}
  spec: {value: v}
---
name: no annotation is made where there is none
steps:
- {create: u, with: {spec: {name: x}}}
- {apply: kubectl, with: {spec: {value: v}}}
object: {spec: {name: x, value: v}}
---
name: an empty annotation stays empty
steps:
- create: u
  with: {metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": ''}}}
- {apply: kubectl, with: {spec: {value: v}}}
object:
  metadata: {annotations: {"kubectl.kubernetes.io/last-applied-configuration": ''}}
  spec: {value: v}
---
name: an object that was never tracked
steps:
- {create: u, with: {metadata: {managedFields: []}, spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{}]}}}
- {apply: a, with: {data: {k: v}}}
owners: {a Apply: [.data.k], before-first-apply Update: [.spec.name]}
times: {a Apply: 3, before-first-apply Update: 3}
---
name: client-side apply after server-side apply takes over
steps:
- {apply: kubectl, with: {spec: {count: 3}}}
- {patch: kubectl-client-side-apply, with: {spec: {count: 5}}}
owners: {kubectl-client-side-apply Update: [.spec.count]}
---
name: ownership is handed over by two appliers and one removal
steps:
- {apply: a, with: {spec: {name: x, count: 3}}}
- {apply: b, with: {spec: {count: 3}}}
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {count: 5}}}
object: {spec: {name: x, count: 5}}
owners: {a Apply: [.spec.name], b Apply: [.spec.count]}
