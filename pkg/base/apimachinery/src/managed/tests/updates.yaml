name: a creator owns what he set, and the maps and lists that he made
steps: [{create: u, with: {spec: {name: x, map: {k: v}, list: [{name: nn, value: v}]}, data: {k: v}}}]
owners: {u Update: [.data, .data.k, .spec.list, .spec.map, .spec.name, '.spec.list[name="nn"]', '.spec.list[name="nn"].held', '.spec.list[name="nn"].name', '.spec.list[name="nn"].nullable', '.spec.list[name="nn"].value', .spec.map.k]}
---
name: a creator does not own what is always there
steps: [{create: u, with: {spec: {held: {name: x}, nullable: [{name: nn}]}}}]
owners: {u Update: [.spec.held.name, '.spec.nullable[name="nn"]', '.spec.nullable[name="nn"].held', '.spec.nullable[name="nn"].name', '.spec.nullable[name="nn"].nullable']}
---
name: what is always there belongs to him who makes the struct around it
steps: [{create: u, with: {spec: {struct: {name: nn}}}}]
owners: {u Update: [.spec.struct, .spec.struct.held, .spec.struct.name, .spec.struct.nullable]}
---
name: a creator owns no status
steps: [{create: u, with: {spec: {name: x}, status: {name: xx}}}]
owners: {u Update: [.spec.name]}
---
name: a creator owns nothing of who the object is
steps: [{create: u, with: {metadata: {uid: u, generation: 1, resourceVersion: "1", creationTimestamp: t, labels: {l: "1"}}}}]
owners: {u Update: [.metadata.labels, .metadata.labels.l]}
---
name: a creator of nothing owns nothing
steps: [{create: u, with: {}}]
owners: {}
---
name: a list that comes with a new object is taken over
steps:
- create: u
  with:
    metadata: {managedFields: [{manager: a, operation: Apply, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:status": {"f:name": {}}}}]}
    spec: {name: x}
owners: {a Apply: [.status.name], u Update: [.spec.name]}
---
name: a list that comes with a new object and cannot be read is dropped
steps:
- create: u
  with:
    metadata: {managedFields: [{manager: a, operation: Huh}]}
    spec: {name: x}
owners: {u Update: [.spec.name]}
---
name: an update that changes nothing owns nothing
steps:
- {create: u, with: {spec: {name: x}}}
- {update: v, with: {spec: {name: x}}}
owners: {u Update: [.spec.name]}
times: {u Update: 1}
---
name: an update owns what it changes
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {update: v, with: {spec: {name: xx, value: v}}}
owners: {u Update: [.spec.value], v Update: [.spec.name]}
times: {u Update: 1, v Update: 2}
---
name: an update owns what it adds
steps:
- {create: u, with: {spec: {name: x}}}
- {update: v, with: {spec: {name: x, value: v}}}
owners: {u Update: [.spec.name], v Update: [.spec.value]}
---
name: nobody owns what an update removes
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {update: v, with: {spec: {name: x}}}
owners: {u Update: [.spec.name]}
---
name: an updater's own fields add up
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {spec: {value: v}}}
owners: {u Update: [.spec.name, .spec.value]}
times: {u Update: 2}
---
name: an updater who loses all is gone
steps:
- {create: u, with: {spec: {name: x}}}
- {update: v, with: {spec: {name: xx}}}
owners: {v Update: [.spec.name]}
---
name: an update takes from appliers without asking
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {patch: u, with: {spec: {name: xx}}}
owners: {a Apply: [.spec.value], u Update: [.spec.name]}
---
name: an update of the status leaves the spec's owners alone
steps:
- {create: u, with: {spec: {name: x}}}
- {update: s, subresource: status, with: {status: {name: xx}}}
owners: {u Update: [.spec.name], s Update status: [.status.name]}
---
name: an update of the main endpoint leaves the status' owners alone
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: s, subresource: status, with: {status: {name: xx}}}
- {update: u, with: {spec: {name: z}}}
owners: {u Update: [.spec.name], s Update status: [.status.name]}
---
name: labels that an endpoint resets keep their owners
steps:
- {create: u, with: {metadata: {labels: {l: "1"}}}}
- {update: s, subresource: status, with: {status: {name: xx}}}
owners: {u Update: [.metadata.labels, .metadata.labels.l], s Update status: [.status.name]}
---
name: one updater has an entry for each version
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, version: v2, with: {spec: {count: 1}}}
owners: {u Update: [.spec.name], u Update v2: [.spec.count]}
---
name: an update in one version takes fields of another
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {patch: w, version: v2, with: {spec: {other: z}}}
owners: {u Update: [.spec.name], w Update v2: [.spec.other]}
---
name: a new item of a list
steps:
- {create: u, with: {spec: {list: [{name: x}]}}}
- {patch: v, with: {spec: {list: [{name: x}, {name: xx}]}}}
owners:
  u Update: [.spec.list, '.spec.list[name="x"]', '.spec.list[name="x"].held', '.spec.list[name="x"].name', '.spec.list[name="x"].nullable']
  v Update: ['.spec.list[name="xx"]', '.spec.list[name="xx"].held', '.spec.list[name="xx"].name', '.spec.list[name="xx"].nullable']
---
name: a list in another order changes no owner
steps:
- {create: u, with: {spec: {set: [x, xx]}}}
- {patch: v, with: {spec: {set: [xx, x]}}}
owners: {u Update: [.spec.set, '.spec.set[="x"]', '.spec.set[="xx"]']}
---
name: an item that goes takes its owners with it
steps:
- {create: u, with: {spec: {set: [x, xx]}}}
- {patch: v, with: {spec: {set: [x]}}}
owners: {u Update: [.spec.set, '.spec.set[="x"]']}
---
name: a key of a map that is new
steps:
- {create: u, with: {data: {x: "1"}}}
- {patch: v, with: {data: {xx: "2"}}}
owners: {u Update: [.data, .data.x], v Update: [.data.xx]}
---
name: a map that is new
steps:
- {create: u, with: {spec: {name: nn}}}
- {patch: v, with: {data: {xx: "2"}}}
owners: {u Update: [.spec.name], v Update: [.data, .data.xx]}
---
name: a map that goes
steps:
- {create: u, with: {spec: {name: nn}, data: {x: "1"}}}
- {patch: v, with: {data: null}}
owners: {u Update: [.spec.name]}
---
name: an atomic list that changes
steps:
- {create: u, with: {spec: {atomicList: [x]}}}
- {patch: v, with: {spec: {atomicList: [x, xx]}}}
owners: {v Update: [.spec.atomicList]}
---
name: an empty list resets all
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: []}}}
owners: {}
---
name: a list of an empty entry resets all
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{}]}}}
owners: {}
---
name: a reset and a change are a reset
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{}]}, spec: {name: xx}}}
object: {spec: {name: xx}}
owners: {}
---
name: after a reset updates are not tracked
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{}]}}}
- {patch: u, with: {spec: {name: xx}}}
owners: {}
---
name: after a reset an apply starts anew
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {patch: u, with: {metadata: {managedFields: [{}]}}}
- {apply: a, with: {spec: {name: x}}}
owners: {a Apply: [.spec.name], before-first-apply Update: [.spec.name, .spec.value]}
---
name: after a reset an apply does not take silently
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{}]}}}
- {apply: a, with: {spec: {name: xx}}, conflicts: ['"before-first-apply" using v1 .spec.name']}
---
name: a writer may set the list
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{manager: w, operation: Update, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:spec": {"f:name": {}}}}]}}}
owners: {w Update: [.spec.name]}
---
name: a list that cannot be read is not taken
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{manager: w, operation: Huh, apiVersion: v1, fieldsType: FieldsV1}]}}}
owners: {u Update: [.spec.name]}
---
name: a list without versions is not taken
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{manager: w, operation: Update, fieldsType: FieldsV1}]}}}
owners: {u Update: [.spec.name]}
---
name: a list of an unknown type of fields is not taken
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, with: {metadata: {managedFields: [{manager: w, operation: Update, apiVersion: v1, fieldsType: FieldsV2}]}}}
owners: {u Update: [.spec.name]}
---
name: endpoints other than the main one cannot set the list
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, subresource: status, with: {metadata: {managedFields: [{manager: w, operation: Update, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:spec": {"f:name": {}}}}]}}}
owners: {u Update: [.spec.name]}
---
name: endpoints other than the main one cannot reset
steps:
- {create: u, with: {spec: {name: x}}}
- {patch: u, subresource: status, with: {metadata: {managedFields: [{}]}, status: {name: xx}}}
owners: {u Update: [.spec.name], u Update status: [.status.name]}
---
name: a value without schema
steps:
- {create: u, with: {spec: {any: {x: 1, l: [1]}}}}
- {patch: v, with: {spec: {any: {x: 2}}}}
owners: {u Update: [.spec.any, .spec.any.l], v Update: [.spec.any.x]}
---
name: more than ten updaters share an entry for old changes
steps:
- {create: u0, with: {spec: {map: {k0: v}}}}
- {patch: u1, with: {spec: {map: {k1: v}}}}
- {patch: u2, with: {spec: {map: {k2: v}}}}
- {patch: u3, with: {spec: {map: {k3: v}}}}
- {patch: u4, with: {spec: {map: {k4: v}}}}
- {patch: u5, with: {spec: {map: {k5: v}}}}
- {patch: u6, with: {spec: {map: {k6: v}}}}
- {patch: u7, with: {spec: {map: {k7: v}}}}
- {patch: u8, with: {spec: {map: {k8: v}}}}
- {patch: u9, with: {spec: {map: {k9: v}}}}
- {patch: ua, with: {spec: {map: {ka: v}}}}
- {patch: ub, with: {spec: {map: {kb: v}}}}
owners:
  ancient-changes Update: [.spec.map, .spec.map.k0, .spec.map.k1, .spec.map.k2]
  u3 Update: [.spec.map.k3]
  u4 Update: [.spec.map.k4]
  u5 Update: [.spec.map.k5]
  u6 Update: [.spec.map.k6]
  u7 Update: [.spec.map.k7]
  u8 Update: [.spec.map.k8]
  u9 Update: [.spec.map.k9]
  ua Update: [.spec.map.ka]
  ub Update: [.spec.map.kb]
times: {ancient-changes Update: 3, u3 Update: 4, u4 Update: 5, u5 Update: 6, u6 Update: 7, u7 Update: 8, u8 Update: 9, u9 Update: 10, ua Update: 11, ub Update: 12}
---
name: who owned parts of what is now atomic owns the whole
steps:
- create: u
  with:
    metadata: {managedFields: [{manager: a, operation: Apply, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:status": {"f:atomicMap": {"f:x": {}}, "f:reference": {"f:name": {}}, "f:atomicItems": {"k:{\"name\":\"z\"}": {"f:name": {}}}, "f:any": {"f:x": {"f:xx": {}}}}}}]}
    spec: {name: x}
owners: {a Apply: [.status.atomicItems, .status.atomicMap, .status.reference, .status.any.x.xx], u Update: [.spec.name]}
---
name: an apply on what became atomic replaces the whole
steps:
- create: u
  with:
    metadata: {managedFields: [{manager: a, operation: Apply, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:status": {"f:atomicMap": {"f:x": {}}}}}]}
    status: {atomicMap: {x: "1", z: "2"}}
- {apply: a, subresource: status, with: {status: {name: s}}}
- {apply: b, subresource: status, with: {status: {atomicMap: {z: "3"}}}, conflicts: ['"a" .status.atomicMap']}
