name: what an applier names no more is gone
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x}}
owners: {a Apply: [.spec.name]}
times: {a Apply: 2}
---
name: what an applier names no more and another applied stays
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: b, with: {spec: {value: v}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x, value: v}}
---
name: what an applier names no more and an updater owns stays
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {patch: u, with: {spec: {value: w}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x, value: w}}
owners: {a Apply: [.spec.name], u Update: [.spec.value]}
---
name: what nobody owned stays
steps:
- {create: u, with: {spec: {name: x, value: v}}}
- {apply: a, force: true, with: {spec: {name: xx}}}
- {apply: a, with: {}}
object: {spec: {value: v}}
owners: {u Update: [.spec.value]}
---
name: an apply of nothing removes all that was applied
steps:
- {apply: a, with: {spec: {name: x, struct: {value: v}, list: [{name: nn}]}, data: {k: v}}}
- {apply: a, with: {}}
object: {}
owners: {}
---
name: a struct that has lost its fields is gone
steps:
- {apply: a, with: {spec: {name: x, struct: {value: v}}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x}}
---
name: a struct in which others have fields stays
steps:
- {apply: a, with: {spec: {struct: {value: v}}}}
- {apply: b, with: {spec: {struct: {name: nn}}}}
- {apply: a, with: {spec: {}}}
object: {spec: {struct: {name: nn}}}
owners: {b Apply: [.spec.struct.name], a Apply: [.spec]}
---
name: a field of a struct
steps:
- {apply: a, with: {spec: {struct: {name: nn, value: v}}}}
- {apply: a, with: {spec: {struct: {name: nn}}}}
object: {spec: {struct: {name: nn}}}
---
name: a key of a map
steps:
- {apply: a, with: {data: {x: "1", xx: "2"}}}
- {apply: a, with: {data: {xx: "2"}}}
object: {data: {xx: "2"}}
owners: {a Apply: [.data.xx]}
---
name: the last key of a map
steps:
- {apply: a, with: {data: {x: "1"}, spec: {name: nn}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
---
name: a key of a map beside one of somebody else
steps:
- {apply: a, with: {data: {x: "1"}}}
- {apply: b, with: {data: {xx: "2"}}}
- {apply: a, with: {}}
object: {data: {xx: "2"}}
owners: {b Apply: [.data.xx]}
---
name: an atomic map
steps:
- {apply: a, with: {spec: {name: nn, atomicMap: {x: "1"}}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
---
name: an atomic list
steps:
- {apply: a, with: {spec: {name: nn, atomicList: [x]}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
---
name: an item of an atomic list is replaced with the list
steps:
- {apply: a, with: {spec: {atomicList: [x, xx]}}}
- {apply: a, with: {spec: {atomicList: [xx]}}}
object: {spec: {atomicList: [xx]}}
---
name: an item of a set
steps:
- {apply: a, with: {spec: {set: [x, xx, z]}}}
- {apply: a, with: {spec: {set: [x, z]}}}
object: {spec: {set: [x, z]}}
owners: {a Apply: ['.spec.set[="x"]', '.spec.set[="z"]']}
---
name: an item of a set that another has, too
steps:
- {apply: a, with: {spec: {set: [x, xx]}}}
- {apply: b, with: {spec: {set: [xx, z]}}}
- {apply: a, with: {spec: {set: [x]}}}
object: {spec: {set: [x, xx, z]}}
---
name: all items of a set
steps:
- {apply: a, with: {spec: {name: nn, set: [x]}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
---
name: an item of a keyed list
steps:
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}, {name: z}]}}}
- {apply: a, with: {spec: {list: [{name: x}, {name: z}]}}}
object: {spec: {list: [{name: x}, {name: z}]}}
---
name: an item in which another has a field stays with that field
steps:
- {apply: a, with: {spec: {list: [{name: x, value: v}]}}}
- {apply: b, with: {spec: {list: [{name: x, other: o}]}}}
- {apply: a, with: {spec: {list: []}}}
object: {spec: {list: [{name: x, other: o}]}}
owners: {b Apply: ['.spec.list[name="x"]', '.spec.list[name="x"].name', '.spec.list[name="x"].other']}
---
name: an item goes with the fields that updaters have in it
steps:
- {apply: a, with: {spec: {name: nn, list: [{name: x, value: v}]}}}
- {patch: u, with: {spec: {list: [{name: x, value: v, other: o}]}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
owners: {a Apply: [.spec.name]}
---
name: a field of an item
steps:
- {apply: a, with: {spec: {list: [{name: x, value: v}, {name: xx}]}}}
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
object: {spec: {list: [{name: x}, {name: xx}]}}
---
name: an item with two keys
steps:
- {apply: a, with: {spec: {ports: [{port: 80, name: web}, {port: 80, protocol: UDP, name: dns}]}}}
- {apply: a, with: {spec: {ports: [{port: 80, name: web}]}}}
object: {spec: {ports: [{port: 80, name: web}]}}
---
name: an item of an atomic type
steps:
- {apply: a, with: {spec: {references: [{name: x, value: v}, {name: xx}]}}}
- {apply: a, with: {spec: {references: [{name: xx}]}}}
object: {spec: {references: [{name: xx}]}}
---
name: a value of a map of structs
steps:
- {apply: a, with: {spec: {items: {x: {name: nn}, xx: {name: m}}}}}
- {apply: a, with: {spec: {items: {xx: {name: m}}}}}
object: {spec: {items: {xx: {name: m}}}}
---
name: nested lists
steps:
- {apply: a, with: {spec: {list: [{name: x, list: [{name: p}, {name: q}]}]}}}
- {apply: a, with: {spec: {list: [{name: x, list: [{name: q}]}]}}}
object: {spec: {list: [{name: x, list: [{name: q}]}]}}
---
name: a field without schema
steps:
- {apply: a, with: {spec: {any: {x: "1", xx: "2"}}}}
- {apply: a, with: {spec: {any: {xx: "2"}}}}
object: {spec: {any: {xx: "2"}}}
---
name: an empty struct that was applied
steps:
- {apply: a, with: {spec: {name: nn, struct: {}}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
---
name: a struct that is emptied
steps:
- {apply: a, with: {spec: {struct: {name: nn}}}}
- {apply: a, with: {spec: {struct: {}}}}
object: {spec: {}}
---
name: a map that is emptied
steps:
- {apply: a, with: {data: {x: "1"}}}
- {apply: a, with: {data: {}}}
object: {}
---
name: labels
steps:
- {apply: a, with: {metadata: {labels: {x: "1", xx: "2"}}}}
- {apply: a, with: {metadata: {labels: {x: "1"}}}}
object: {metadata: {labels: {x: "1"}}}
---
name: finalizers of others stay
steps:
- {apply: a, with: {metadata: {finalizers: [a/x]}}}
- {apply: b, with: {metadata: {finalizers: [b/xx]}}}
- {apply: a, with: {metadata: {}}}
object: {metadata: {finalizers: [b/xx]}}
---
name: what was taken by force is not removed by the loser
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: b, force: true, with: {spec: {value: w}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x, value: w}}
---
name: what was applied through another endpoint is not removed
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: a, subresource: status, with: {status: {name: s}}}
- {apply: a, with: {spec: {}}}
object: {status: {name: s}}
---
name: in another version
steps:
- {apply: a, with: {spec: {name: nn, value: v}}}
- {apply: a, version: v2, with: {spec: {name: nn}}}
object: {spec: {name: nn}}
owners: {a Apply v2: [.spec.name]}
---
name: in another version, what another owns stays
steps:
- {apply: a, with: {spec: {name: nn, value: v}}}
- {apply: b, version: v2, with: {spec: {other: v}}}
- {apply: a, with: {spec: {name: nn}}}
object: {spec: {name: nn, value: v}}
owners: {a Apply: [.spec.name], b Apply v2: [.spec.other]}
---
name: an applier that comes back owns again
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: a, with: {}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x}}
owners: {a Apply: [.spec.name]}
