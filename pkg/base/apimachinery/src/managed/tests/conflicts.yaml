name: a field of another applier
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: xx}}, conflicts: ['"a" .spec.name']}
object: {spec: {name: x}}
owners: {a Apply: [.spec.name]}
---
name: the same by force
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, force: true, with: {spec: {name: xx}}}
object: {spec: {name: xx}}
owners: {b Apply: [.spec.name]}
times: {b Apply: 2}
---
name: force takes only what changes
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: b, force: true, with: {spec: {name: xx, value: v}}}
owners: {a Apply: [.spec.value], b Apply: [.spec.name, .spec.value]}
---
name: a field that two own and a third wants
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: x}}}
- {apply: c, with: {spec: {name: xx}}, conflicts: ['"a" .spec.name', '"b" .spec.name']}
owners: {a Apply: [.spec.name], b Apply: [.spec.name]}
---
name: a field that two own and one of them changes
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: xx}}, conflicts: ['"b" .spec.name']}
---
name: a field of an updater
steps:
- {create: u, with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: xx}}, conflicts: ['"u" using v1 .spec.name']}
---
name: a field that an updater took over
steps:
- {apply: a, with: {spec: {count: 3}}}
- {patch: u, with: {spec: {count: 5}}}
- {apply: a, with: {spec: {count: 3}}, conflicts: ['"u" using v1 .spec.count']}
object: {spec: {count: 5}}
owners: {u Update: [.spec.count]}
---
name: a field that an updater took over, with the updater's value
steps:
- {apply: a, with: {spec: {count: 3}}}
- {patch: u, with: {spec: {count: 5}}}
- {apply: a, with: {spec: {count: 5}}}
owners: {a Apply: [.spec.count], u Update: [.spec.count]}
---
name: a field that an updater took over and the applier leaves to it
steps:
- {apply: a, with: {spec: {count: 3, name: x}}}
- {patch: u, with: {spec: {count: 5}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {count: 5, name: x}}
owners: {a Apply: [.spec.name], u Update: [.spec.count]}
---
name: an updater through an endpoint is named with it
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: s, subresource: status, with: {status: {name: s}}}
- {apply: a, subresource: status, with: {status: {name: t}}, conflicts: ['"s" with subresource "status" using v1 .status.name']}
---
name: an applier through an endpoint is named with it
steps:
- {apply: a, subresource: status, with: {status: {name: s}}}
- {apply: b, subresource: status, with: {status: {name: t}}, conflicts: ['"a" with subresource "status" .status.name']}
---
name: the same name as applier and updater are two managers
steps:
- {create: a, with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: xx}}, conflicts: ['"a" using v1 .spec.name']}
---
name: a manager without a name
steps:
- {create: "", with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: xx}}, conflicts: ['"" using v1 .spec.name']}
---
name: several fields of several managers
steps:
- {create: u, with: {spec: {name: x, list: [{name: nn, value: v}]}}}
- {apply: a, with: {data: {k: v}}}
- apply: b
  with: {spec: {name: xx, list: [{name: nn, value: w}]}, data: {k: w}}
  error: "Apply failed with 3 conflicts: conflicts with \"a\":\n- .data.k\nconflicts with \"u\" using v1:\n- .spec.name\n- .spec.list[name=\"nn\"].value"
---
name: one field is told in one line
steps:
- {create: kubectl-client-side-apply, with: {spec: {count: 3}}}
- apply: a
  with: {spec: {count: 5}}
  error: 'Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using v1: .spec.count'
---
name: a new field below what somebody owns
steps:
- {apply: a, with: {spec: {struct: {name: x}}}}
- {apply: b, with: {spec: {struct: {value: v}}}}
owners: {a Apply: [.spec.struct.name], b Apply: [.spec.struct.value]}
---
name: an atomic map in which something else stands
steps:
- {apply: a, with: {spec: {atomicMap: {x: "1"}}}}
- {apply: b, with: {spec: {atomicMap: {xx: "2"}}}, conflicts: ['"a" .spec.atomicMap']}
---
name: an atomic map by force is replaced
steps:
- {apply: a, with: {spec: {atomicMap: {x: "1"}}}}
- {apply: b, force: true, with: {spec: {atomicMap: {xx: "2"}}}}
object: {spec: {atomicMap: {xx: "2"}}}
owners: {b Apply: [.spec.atomicMap]}
---
name: an atomic list in another order
steps:
- {apply: a, with: {spec: {atomicList: [x, xx]}}}
- {apply: b, with: {spec: {atomicList: [xx, x]}}, conflicts: ['"a" .spec.atomicList']}
---
name: a set in another order
steps:
- {apply: a, with: {spec: {set: [x, xx]}}}
- {apply: b, with: {spec: {set: [xx, x]}}}
object: {spec: {set: [xx, x]}}
owners:
  a Apply: ['.spec.set[="x"]', '.spec.set[="xx"]']
  b Apply: ['.spec.set[="x"]', '.spec.set[="xx"]']
---
name: an item of an atomic type with another value
steps:
- {apply: a, with: {spec: {references: [{name: nn, value: v}]}}}
- {apply: b, with: {spec: {references: [{name: nn, value: w}]}}, conflicts: ['"a" .spec.references[name="nn"]']}
---
name: a key of a map
steps:
- {apply: a, with: {metadata: {labels: {x: "1"}}}}
- {apply: b, with: {metadata: {labels: {x: "2", xx: "3"}}}, conflicts: ['"a" .metadata.labels.x']}
---
name: a null over somebody's field
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: null}}, conflicts: ['"a" .spec.name']}
---
name: a struct in place of nothing is nobody's
steps:
- {apply: a, with: {spec: {struct: {}}}}
- {apply: b, with: {spec: {struct: {name: x}}}}
owners: {a Apply: [.spec.struct], b Apply: [.spec.struct.name]}
---
name: a value without schema that becomes a map
steps:
- {apply: a, with: {spec: {any: x}}}
- {apply: b, with: {spec: {any: {xx: z}}}, conflicts: ['"a" .spec.any']}
---
name: a value without schema that becomes a map, by force
steps:
- {apply: a, with: {spec: {any: x}}}
- {apply: b, force: true, with: {spec: {any: {xx: z}}}}
object: {spec: {any: {xx: z}}}
owners: {b Apply: [.spec.any.xx]}
---
name: a map without schema that becomes a list, by force
steps:
- {apply: a, with: {spec: {any: {xx: z}}}}
- {apply: b, force: true, with: {spec: {any: [1]}}}
object: {spec: {any: [1]}}
owners: {b Apply: [.spec.any]}
---
name: nothing is taken where there is a conflict
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: xx, value: v}}, conflicts: ['"a" .spec.name']}
object: {spec: {name: x}}
owners: {a Apply: [.spec.name]}
---
name: a conflict is over when the owner gives the field up
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: b, with: {spec: {name: xx}}, conflicts: ['"a" .spec.name']}
- {apply: a, with: {spec: {value: v}}}
- {apply: b, with: {spec: {name: xx}}}
object: {spec: {name: xx, value: v}}
owners: {a Apply: [.spec.value], b Apply: [.spec.name]}
---
name: a conflict is over when both say the same
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: xx}}, conflicts: ['"a" .spec.name']}
- {apply: a, with: {}}
- {apply: b, with: {spec: {name: xx}}}
object: {spec: {name: xx}}
owners: {b Apply: [.spec.name]}
---
name: a field that nobody owns any more is free
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {patch: u, with: {metadata: {managedFields: [{manager: u, operation: Update, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:spec": {"f:value": {}}}}]}}}
- {apply: a, with: {spec: {name: xx}}}
object: {spec: {name: xx, value: v}}
owners: {a Apply: [.spec.name], u Update: [.spec.value]}
---
name: fields are compared in the version of their owner
steps:
- {apply: a, with: {spec: {value: v}}}
- {apply: b, version: v2, with: {spec: {other: w}}, conflicts: ['"a" .spec.value']}
---
name: the same value in another version is no conflict
steps:
- {apply: a, with: {spec: {value: v}}}
- {apply: b, version: v2, with: {spec: {other: v}}}
owners: {a Apply: [.spec.value], b Apply v2: [.spec.other]}
---
name: fields are taken in the version of their owner
steps:
- {apply: a, with: {spec: {value: v, name: x}}}
- {apply: b, version: v2, force: true, with: {spec: {other: w}}}
owners: {a Apply: [.spec.name], b Apply v2: [.spec.other]}
---
name: owners of a version that is gone are forgotten
steps:
- {create: u, with: {metadata: {managedFields: [{manager: old, operation: Apply, apiVersion: v0, fieldsType: FieldsV1, fieldsV1: {"f:spec": {"f:name": {}}}}]}, spec: {name: x}}}
- {apply: a, force: true, with: {spec: {name: xx}}}
owners: {a Apply: [.spec.name]}
