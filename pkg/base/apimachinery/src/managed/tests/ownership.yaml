name: an applier owns its leaves
steps: [{apply: a, with: {spec: {name: x, struct: {value: v}}}}]
object: {spec: {name: x, struct: {value: v}}}
owners: {a Apply: [.spec.name, .spec.struct.value]}
---
name: nobody owns who the object is
steps: [{apply: a, with: {metadata: {namespace: nn, labels: {l: "1"}}}}]
owners: {a Apply: [".metadata.labels.l"]}
---
name: an apply of nothing owns nothing
steps: [{apply: a, with: {}}]
object: {}
owners: {}
---
name: keys of a map are fields
steps: [{apply: a, with: {data: {a: "1", b: "2"}}}]
owners: {a Apply: [.data.a, .data.b]}
---
name: an empty map is owned by its name
steps: [{apply: a, with: {data: {}}}]
owners: {a Apply: [.data]}
---
name: an empty struct is owned by its name
steps: [{apply: a, with: {spec: {struct: {}}}}]
owners: {a Apply: [.spec.struct]}
---
name: values of a map of structs are fields, and the key with them
steps: [{apply: a, with: {spec: {items: {x: {name: nn}}}}}]
owners: {a Apply: [.spec.items.x, .spec.items.x.name]}
---
name: an atomic map is owned as a whole
steps: [{apply: a, with: {spec: {atomicMap: {x: "1", xx: "2"}}}}]
owners: {a Apply: [.spec.atomicMap]}
---
name: an atomic struct is owned as a whole
steps: [{apply: a, with: {spec: {atomicStruct: {name: nn, value: v}}}}]
owners: {a Apply: [.spec.atomicStruct]}
---
name: a struct of an atomic type is owned as a whole
steps: [{apply: a, with: {spec: {reference: {name: nn}}}}]
owners: {a Apply: [.spec.reference]}
---
name: an atomic list is owned as a whole
steps: [{apply: a, with: {spec: {atomicList: [x, xx]}}}]
owners: {a Apply: [.spec.atomicList]}
---
name: a list of structs without keys is owned as a whole
steps: [{apply: a, with: {spec: {atomicItems: [{name: nn}]}}}]
owners: {a Apply: [.spec.atomicItems]}
---
name: items of a set are owned one by one
steps: [{apply: a, with: {spec: {set: [xx, x]}}}]
object: {spec: {set: [xx, x]}}
owners: {a Apply: ['.spec.set[="x"]', '.spec.set[="xx"]']}
---
name: items of a keyed list are owned by key, with their fields
steps: [{apply: a, with: {spec: {list: [{name: nn, value: v}]}}}]
owners: {a Apply: ['.spec.list[name="nn"]', '.spec.list[name="nn"].name', '.spec.list[name="nn"].value']}
---
name: keys that are missing have their defaults
steps: [{apply: a, with: {spec: {ports: [{port: 80}]}}}]
object: {spec: {ports: [{port: 80}]}}
owners: {a Apply: ['.spec.ports[port=80,protocol="TCP"]', '.spec.ports[port=80,protocol="TCP"].port']}
---
name: keys that are missing and have no default are left out
steps: [{apply: a, with: {spec: {pairs: [{name: nn}]}}}]
owners: {a Apply: ['.spec.pairs[name="nn"]', '.spec.pairs[name="nn"].name']}
---
name: keys that are given come before their defaults
steps: [{apply: a, with: {spec: {ports: [{port: 80, protocol: UDP}]}}}]
owners: {a Apply: ['.spec.ports[port=80,protocol="UDP"]', '.spec.ports[port=80,protocol="UDP"].port', '.spec.ports[port=80,protocol="UDP"].protocol']}
---
name: items of an atomic type are owned by their key alone
steps: [{apply: a, with: {spec: {references: [{name: nn, value: v}]}}}]
owners: {a Apply: ['.spec.references[name="nn"]']}
---
name: an empty list is owned by nobody
steps: [{apply: a, with: {spec: {list: [], set: []}}}]
owners: {}
---
name: an empty atomic list is owned
steps: [{apply: a, with: {spec: {atomicList: []}}}]
owners: {a Apply: [.spec.atomicList]}
---
name: maps without schema are fields
steps: [{apply: a, with: {spec: {any: {x: {xx: "1"}, l: [1], nn: 1}}}}]
owners: {a Apply: [.spec.any.l, .spec.any.nn, .spec.any.x, .spec.any.x.xx]}
---
name: a list without schema is owned as a whole
steps: [{apply: a, with: {spec: {any: [1, 2]}}}]
owners: {a Apply: [.spec.any]}
---
name: a null is owned, and sets nothing
steps: [{apply: a, with: {spec: {name: null, value: v}}}]
object: {spec: {value: v}}
owners: {a Apply: [.spec.name, .spec.value]}
---
name: the status is not owned through the main endpoint
steps: [{apply: a, with: {spec: {name: x}, status: {name: xx}}}]
owners: {a Apply: [.spec.name]}
---
name: the spec is not owned through the status endpoint
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, subresource: status, with: {spec: {name: x}, status: {name: xx}}}
owners: {a Apply: [.spec.name], b Apply status: [.status.name]}
---
name: an endpoint for a part owns that part alone
steps:
- {apply: a, with: {spec: {list: [{name: nn, value: v}]}}}
- {apply: b, subresource: part, force: true, with: {spec: {name: x, list: [{name: nn, value: w, other: o}]}}}
owners:
  a Apply: ['.spec.list[name="nn"]', '.spec.list[name="nn"].name']
  b Apply part: ['.spec.list[name="nn"]', '.spec.list[name="nn"].value']
---
name: one manager has an entry for each endpoint
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: a, subresource: status, with: {status: {name: xx}}}
owners: {a Apply: [.spec.name], a Apply status: [.status.name]}
---
name: two appliers may own one field with the same value
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: b, with: {spec: {name: x}}}
object: {spec: {name: x}}
owners: {a Apply: [.spec.name], b Apply: [.spec.name]}
times: {a Apply: 1}
---
name: two appliers own different keys of a map
steps:
- {apply: a, with: {data: {x: "1"}}}
- {apply: b, with: {data: {xx: "2"}}}
object: {data: {x: "1", xx: "2"}}
owners: {a Apply: [.data.x], b Apply: [.data.xx]}
---
name: two appliers own different items of a list
steps:
- {apply: a, with: {spec: {list: [{name: x, value: "1"}]}}}
- {apply: b, with: {spec: {list: [{name: xx, value: "2"}]}}}
object: {spec: {list: [{name: x, value: "1"}, {name: xx, value: "2"}]}}
owners:
  a Apply: ['.spec.list[name="x"]', '.spec.list[name="x"].name', '.spec.list[name="x"].value']
  b Apply: ['.spec.list[name="xx"]', '.spec.list[name="xx"].name', '.spec.list[name="xx"].value']
---
name: two appliers own different fields of one item
steps:
- {apply: a, with: {spec: {list: [{name: x, value: "1"}]}}}
- {apply: b, with: {spec: {list: [{name: x, other: "2"}]}}}
object: {spec: {list: [{name: x, value: "1", other: "2"}]}}
owners:
  a Apply: ['.spec.list[name="x"]', '.spec.list[name="x"].name', '.spec.list[name="x"].value']
  b Apply: ['.spec.list[name="x"]', '.spec.list[name="x"].name', '.spec.list[name="x"].other']
---
name: the same apply again changes nothing, not even the time
steps:
- {apply: a, with: {spec: {name: x, list: [{name: nn}]}}}
- {apply: a, with: {spec: {name: x, list: [{name: nn}]}}}
owners: {a Apply: [.spec.name, '.spec.list[name="nn"]', '.spec.list[name="nn"].name']}
times: {a Apply: 1}
---
name: an apply of more moves the time
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: x, value: v}}}
owners: {a Apply: [.spec.name, .spec.value]}
times: {a Apply: 2}
---
name: an apply that changes no value moves no time
steps:
- {apply: a, with: {spec: {name: x, value: v}}}
- {apply: b, with: {spec: {value: v}}}
- {apply: a, with: {spec: {name: x}}}
object: {spec: {name: x, value: v}}
owners: {a Apply: [.spec.name], b Apply: [.spec.value]}
times: {a Apply: 1}
---
name: an applier changes what is its own
steps:
- {apply: a, with: {spec: {name: x}}}
- {apply: a, with: {spec: {name: xx}}}
object: {spec: {name: xx}}
owners: {a Apply: [.spec.name]}
times: {a Apply: 2}
---
name: without a schema all is deduced
steps: [{apply: a, version: untyped/v1, with: {spec: {name: x, list: [{name: nn}], map: {k: v}}}}]
owners: {a Apply untyped/v1: [.spec, .spec.list, .spec.map, .spec.name, .spec.map.k]}
---
name: a field of an unknown type is refused
steps: [{apply: a, with: {spec: {huh: 1}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.huh: field not declared in schema"}]
---
name: an unknown field at the root is refused
steps: [{apply: a, with: {huh: 1}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .huh: field not declared in schema"}]
---
name: an unknown field in an item is refused
steps: [{apply: a, with: {spec: {list: [{name: nn, huh: 1}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list[name=\"nn\"].huh: field not declared in schema"}]
---
name: an unknown field in an atomic struct is refused
steps: [{apply: a, with: {spec: {atomicStruct: {huh: 1}}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.atomicStruct.huh: field not declared in schema"}]
---
name: an unknown field in an atomic list is refused
steps: [{apply: a, with: {spec: {atomicItems: [{name: nn}, {huh: 1}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.atomicItems[1].huh: field not declared in schema"}]
---
name: a number in place of a text is refused
steps: [{apply: a, with: {spec: {name: 5}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.name: expected string, got &value.valueUnstructured{Value:5}"}]
---
name: a number in a map of texts is refused
steps: [{apply: a, with: {data: {x: 5}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .data.x: expected string, got &value.valueUnstructured{Value:5}"}]
---
name: a text in place of a number is refused
steps: [{apply: a, with: {spec: {count: x}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.count: expected numeric (int or float), got string"}]
---
name: a map in place of a number is refused
steps: [{apply: a, with: {spec: {count: {}}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.count: expected numeric (int or float), got map[string]interface {}"}]
---
name: a text in place of a truth value is refused
steps: [{apply: a, with: {spec: {flag: "yes"}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.flag: expected boolean, got &{yes}"}]
---
name: a map in place of a list is refused
steps: [{apply: a, with: {spec: {list: {x: xx}}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list: expected list, got &{map[x:xx]}"}]
---
name: a list in place of a map is refused
steps: [{apply: a, with: {data: [x]}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .data: expected map, got &{[x]}"}]
---
name: a text in place of a struct is refused
steps: [{apply: a, with: {spec: x}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec: expected map, got &{x}"}]
---
name: several errors are all told
steps: [{apply: a, with: {data: {x: 5}, spec: {count: x}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): errors:\n  .data.x: expected string, got &value.valueUnstructured{Value:5}\n  .spec.count: expected numeric (int or float), got string"}]
---
name: an item without its key is refused
steps: [{apply: a, with: {spec: {list: [{value: v}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list: element 0: associative list with keys has an element that omits all key fields [\"name\"] (and doesn't have default values for any key fields)"}]
---
name: a scalar item of a keyed list is refused
steps: [{apply: a, with: {spec: {list: [x]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list: element 0: associative list with keys may not have non-map elements"}]
---
name: a null item of a keyed list is refused
steps: [{apply: a, with: {spec: {list: [null]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list: element 0: associative list with keys may not have a null element"}]
---
name: a map in a set is refused
steps: [{apply: a, with: {spec: {set: [{}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.set: element 0: associative list without keys has an element that's a map type"}]
---
name: a list in a set is refused
steps: [{apply: a, with: {spec: {set: [[]]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.set: element 0: not supported: associative list with lists as elements"}]
---
name: a null in a set is refused
steps: [{apply: a, with: {spec: {set: [null]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.set: element 0: associative list without keys has an element that's an explicit null"}]
---
name: two items with one key are refused
steps: [{apply: a, with: {spec: {list: [{name: x}, {name: x}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.list: duplicate entries for key [name=\"x\"]"}]
---
name: two items with one key by default are refused
steps: [{apply: a, with: {spec: {ports: [{port: 80}, {port: 80, protocol: TCP}]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.ports: duplicate entries for key [port=80,protocol=\"TCP\"]"}]
---
name: a value twice in a set is refused
steps: [{apply: a, with: {spec: {set: [x, xx, x]}}, error: "failed to create typed patch object (/thing; /v1, Kind=Thing): .spec.set: duplicate entries for key [=\"x\"]"}]
---
name: managedFields cannot be applied
steps: [{apply: a, with: {metadata: {managedFields: []}}, error: metadata.managedFields must be nil}]
---
name: another kind cannot be applied
steps: [{apply: a, with: {apiVersion: apps/v1}, error: "invalid object type: apps/v1, Kind=Thing"}]
---
name: another version cannot be applied
steps: [{apply: a, with: {apiVersion: v2}, error: "invalid object type: /v2, Kind=Thing"}]
