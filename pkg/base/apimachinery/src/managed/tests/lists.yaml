name: new items of a set come after the old ones
steps:
- {apply: a, with: {spec: {set: [x, xx]}}}
- {apply: b, with: {spec: {set: [z]}}}
object: {spec: {set: [x, xx, z]}}
---
name: items of the applier come in its order
steps:
- {apply: a, with: {spec: {set: [x, xx, z]}}}
- {apply: a, with: {spec: {set: [z, xx, x]}}}
object: {spec: {set: [z, xx, x]}}
---
name: an item between others
steps:
- {apply: a, with: {spec: {set: [x, z]}}}
- {apply: a, with: {spec: {set: [x, xx, z]}}}
object: {spec: {set: [x, xx, z]}}
---
name: an item in front
steps:
- {apply: a, with: {spec: {set: [xx, z]}}}
- {apply: a, with: {spec: {set: [x, xx, z]}}}
object: {spec: {set: [x, xx, z]}}
---
name: items of others keep their places
steps:
- {apply: a, with: {spec: {set: [x, xx]}}}
- {apply: b, with: {spec: {set: [xx, z]}}}
- {apply: a, with: {spec: {set: [x, w, xx]}}}
object: {spec: {set: [x, w, xx, z]}}
---
name: an item of another in front stays in front
steps:
- {apply: a, with: {spec: {set: [o]}}}
- {apply: b, with: {spec: {set: [x, xx]}}}
- {apply: b, with: {spec: {set: [xx, x]}}}
object: {spec: {set: [o, xx, x]}}
---
name: keyed items merge by key whatever their order
steps:
- {apply: a, with: {spec: {list: [{name: x, value: "1"}, {name: xx, value: "2"}]}}}
- {apply: b, with: {spec: {list: [{name: xx, other: "3"}, {name: x, other: "4"}]}}}
object: {spec: {list: [{name: xx, value: "2", other: "3"}, {name: x, value: "1", other: "4"}]}}
---
name: keyed items are reordered by their applier
steps:
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}, {name: z}]}}}
- {apply: a, with: {spec: {list: [{name: z}, {name: x}, {name: xx}]}}}
object: {spec: {list: [{name: z}, {name: x}, {name: xx}]}}
times: {a Apply: 2}
---
name: one keyed item is added at the end
steps:
- {apply: a, with: {spec: {list: [{name: x}]}}}
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
object: {spec: {list: [{name: x}, {name: xx}]}}
---
name: one is removed and one is added
steps:
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
- {apply: a, with: {spec: {list: [{name: xx}, {name: z}]}}}
object: {spec: {list: [{name: xx}, {name: z}]}}
---
name: an item of an updater keeps its place
steps:
- {create: u, with: {spec: {list: [{name: o}]}}}
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
object: {spec: {list: [{name: o}, {name: x}, {name: xx}]}}
---
name: an item that an updater added survives
steps:
- {apply: a, with: {spec: {list: [{name: x}]}}}
- {patch: u, with: {spec: {list: [{name: x}, {name: o}]}}}
- {apply: a, with: {spec: {list: [{name: x, value: v}]}}}
object: {spec: {list: [{name: x, value: v}, {name: o}]}}
---
name: an item that an updater removed comes back
steps:
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
- {patch: u, with: {spec: {list: [{name: x}]}}}
- {apply: a, with: {spec: {list: [{name: x}, {name: xx}]}}}
object: {spec: {list: [{name: x}, {name: xx}]}}
---
name: defaulted keys are the same as given ones
steps:
- {create: u, with: {spec: {ports: [{port: 80, protocol: TCP}]}}}
- {apply: a, with: {spec: {ports: [{port: 80, name: web}]}}}
object: {spec: {ports: [{port: 80, protocol: TCP, name: web}]}}
---
name: one port with two protocols is two items
steps:
- {apply: a, with: {spec: {ports: [{port: 53, protocol: TCP}, {port: 53, protocol: UDP}]}}}
- {apply: b, with: {spec: {ports: [{port: 53, protocol: UDP, name: dns}]}}}
object: {spec: {ports: [{port: 53, protocol: TCP}, {port: 53, protocol: UDP, name: dns}]}}
---
name: numeric keys are in the order of numbers
steps: [{apply: a, with: {spec: {ports: [{port: 443}, {port: 80}]}}}]
owners: {a Apply: ['.spec.ports[port=80,protocol="TCP"]', '.spec.ports[port=443,protocol="TCP"]', '.spec.ports[port=80,protocol="TCP"].port', '.spec.ports[port=443,protocol="TCP"].port']}
---
name: items that lack a key are told apart from those that have it
steps: [{apply: a, with: {spec: {pairs: [{name: nn}, {name: nn, value: v}]}}}]
object: {spec: {pairs: [{name: nn}, {name: nn, value: v}]}}
owners: {a Apply: ['.spec.pairs[name="nn"]', '.spec.pairs[name="nn",value="v"]', '.spec.pairs[name="nn"].name', '.spec.pairs[name="nn",value="v"].name', '.spec.pairs[name="nn",value="v"].value']}
---
name: lists in values of a map merge
steps:
- {apply: a, with: {spec: {items: {k: {set: [x]}}}}}
- {apply: b, with: {spec: {items: {k: {set: [xx]}}}}}
object: {spec: {items: {k: {set: [x, xx]}}}}
---
name: lists in items of lists merge
steps:
- {apply: a, with: {spec: {list: [{name: nn, list: [{name: x}]}]}}}
- {apply: b, with: {spec: {list: [{name: nn, list: [{name: xx}]}]}}}
object: {spec: {list: [{name: nn, list: [{name: x}, {name: xx}]}]}}
---
name: an item that stands twice in the live object is one marker
steps: [{create: u, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}]
owners: {u Update: [.spec.list, '.spec.list[name="x"]']}
---
name: an apply beside an item that stands twice
steps:
- {create: u, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}
- {apply: a, with: {spec: {list: [{name: xx}]}}}
object: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}, {name: xx}]}}
---
name: an apply on an item that stands twice
steps:
- {create: u, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}
- {apply: a, force: true, with: {spec: {list: [{name: x, value: "3"}]}}}
object: {spec: {list: [{name: x, value: "3"}]}}
---
name: a change of an item that stands twice
steps:
- {create: u, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}
- {patch: v, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "3"}]}}}
owners: {u Update: [.spec.list], v Update: ['.spec.list[name="x"]']}
---
name: an item that becomes two
steps:
- {create: u, with: {spec: {list: [{name: x, value: "1"}]}}}
- {patch: v, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}
owners: {u Update: [.spec.list], v Update: ['.spec.list[name="x"]']}
---
name: two items that become one
steps:
- {create: u, with: {spec: {list: [{name: x, value: "1"}, {name: x, value: "2"}]}}}
- {patch: v, with: {spec: {list: [{name: x, value: "1"}]}}}
owners: {u Update: [.spec.list], v Update: ['.spec.list[name="x"]', '.spec.list[name="x"].held', '.spec.list[name="x"].name', '.spec.list[name="x"].nullable', '.spec.list[name="x"].value']}
---
name: a value that stands twice in a live set
steps:
- {create: u, with: {spec: {set: [x, x]}}}
- {apply: a, with: {spec: {set: [xx]}}}
object: {spec: {set: [x, x, xx]}}
---
name: numbers in a set
steps:
- {apply: a, version: v1, with: {metadata: {finalizers: [b/b, a/a]}}}
object: {metadata: {finalizers: [b/b, a/a]}}
owners: {a Apply: ['.metadata.finalizers[="a/a"]', '.metadata.finalizers[="b/b"]']}
---
name: a null list says nothing
steps:
- {create: u, with: {spec: {list: [{name: x}]}}}
- {apply: a, with: {spec: {list: null}}}
object: {spec: {list: [{name: x}]}}
owners: {u Update: [.spec.list, '.spec.list[name="x"]', '.spec.list[name="x"].held', '.spec.list[name="x"].name', '.spec.list[name="x"].nullable'], a Apply: [.spec.list]}
---
name: an empty list says nothing
steps:
- {create: u, with: {spec: {set: [x]}}}
- {apply: a, with: {spec: {set: []}}}
object: {spec: {set: [x]}}
