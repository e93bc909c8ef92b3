name: parts of all kinds
schema:
  {type: object, properties: {spec: {type: object, properties: {s: {type: string}, i: {type: integer}, b: {type: boolean},
    port: {x-kubernetes-int-or-string: true}, any: {x-kubernetes-preserve-unknown-fields: true}, list: {type: array,
    items: {type: string}}, set: {type: array, x-kubernetes-list-type: set, items: {type: string}}, nums: {
    type: array, x-kubernetes-list-type: set, items: {type: integer}}, m: {type: array, x-kubernetes-list-type: map,
    x-kubernetes-list-map-keys: [k, p], items: {type: object, required: [k], properties: {k: {type: string},
    p: {type: string, default: TCP}, v: {type: string}, l: {type: array, items: {type: string}}}}}, ll: {
    type: array, items: {type: array, items: {type: integer}}}, sl: {type: array, x-kubernetes-list-type: set,
    items: {type: array, x-kubernetes-list-type: atomic, items: {type: integer}}}, map: {type: object, additionalProperties: {
    type: string}}, mm: {type: object, additionalProperties: {type: object, additionalProperties: {type: string}}},
    ml: {type: object, additionalProperties: {type: array, x-kubernetes-list-type: set, items: {type: string}}},
    mo: {type: object, additionalProperties: {type: object, properties: {a: {type: string}, b: {type: string}}}},
    ma: {type: object, additionalProperties: {type: object, x-kubernetes-map-type: atomic, properties: {a: {
    type: string}, b: {type: string}}}}, atomic: {type: object, x-kubernetes-map-type: atomic, properties: {
    a: {type: string}, b: {type: string}}}, atomicMap: {type: object, x-kubernetes-map-type: atomic, additionalProperties: {
    type: string}}, free: {type: object}, open: {type: object, x-kubernetes-preserve-unknown-fields: true,
    properties: {a: {type: string}, in: {type: object, properties: {x: {type: string}}}, m: {type: array,
    x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], items: {type: object, required: [k],
    properties: {k: {type: string}}}}}}, pod: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true},
    o: {type: object, properties: {a: {type: string}, b: {type: string}}}}}}}
cases:
- steps:
  - {apply: a, with: {spec: {s: x, i: 1, b: true, port: 80, any: {a: {b: [1]}, c: 1}}}}
  object: {spec: {any: {a: {b: [1]}, c: 1}, b: true, i: 1, port: 80, s: x}}
  owners: {a Apply: [.spec.any.a, .spec.any.a.b, .spec.any.c, .spec.b, .spec.i, .spec.port, .spec.s]}
- steps:
  - {apply: a, with: {spec: {list: [a, b], set: [a, b], nums: [1, 2], m: [{k: a, v: x, l: [z]}, {k: a, p: UDP}]}}}
  object: {spec: {list: [a, b], m: [{k: a, l: [z], p: TCP, v: x}, {k: a, p: UDP}], nums: [1, 2], set: [a, b]}}
  owners: {a Apply: [.spec.list, '.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].l', '.spec.m[k="a",p="TCP"].v',
    '.spec.m[k="a",p="UDP"]', '.spec.m[k="a",p="UDP"].k', '.spec.m[k="a",p="UDP"].p', '.spec.nums[=1]', '.spec.nums[=2]',
    '.spec.set[="a"]', '.spec.set[="b"]']}
- steps:
  - {apply: a, with: {spec: {ll: [[1], [2]], map: {x: 'y'}, mm: {x: {'y': z}}, ml: {x: [a, b]}, mo: {x: {a: a}}, ma: {
    x: {a: a}}}}}
  object: {spec: {ll: [[1], [2]], ma: {x: {a: a}}, map: {x: 'y'}, ml: {x: [a, b]}, mm: {x: {'y': z}}, mo: {x: {a: a}}}}
  owners: {a Apply: [.spec.ll, .spec.ma.x, .spec.map.x, .spec.ml.x, '.spec.ml.x[="a"]', '.spec.ml.x[="b"]', .spec.mm.x,
    .spec.mm.x.y, .spec.mo.x, .spec.mo.x.a]}
- steps:
  - {apply: a, with: {spec: {atomic: {a: x}, atomicMap: {a: x}, open: {a: x, z: {'y': [1], w: {}}, in: {x: a, q: 1},
    m: [{k: a, z: 1}]}, o: {a: x}}}}
  object: {spec: {atomic: {a: x}, atomicMap: {a: x}, o: {a: x}, open: {a: x, in: {x: a}, m: [{k: a}], z: {w: {}, 'y': [
    1]}}}}
  owners: {a Apply: [.spec.atomic, .spec.atomicMap, .spec.o.a, .spec.open.a, .spec.open.in.q, .spec.open.in.x, '.spec.open.m[k="a"]',
    '.spec.open.m[k="a"].k', '.spec.open.m[k="a"].z', .spec.open.z, .spec.open.z.w, .spec.open.z.y]}
- steps:
  - {apply: a, with: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {name: a, labels: {a: b}, finalizers: [x/y]},
    spec: {containers: [{name: a}]}}}}}
  object: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {finalizers: [x/y], labels: {a: b}, name: a}, spec: {containers: [
    {name: a}]}}}}
  owners: {a Apply: [.spec.pod.apiVersion, .spec.pod.kind, '.spec.pod.metadata.finalizers[="x/y"]', .spec.pod.metadata.labels.a,
    .spec.pod.metadata.name, .spec.pod.spec, .spec.pod.spec.containers]}
- steps:
  - {apply: a, with: {metadata: {labels: {a: b}, annotations: {c: d}, finalizers: [x.io/y], ownerReferences: [{apiVersion: v1,
    kind: Pod, name: a, uid: u}]}}}
  object: {}
  owners: {a Apply: [.metadata.annotations.c, '.metadata.finalizers[="x.io/y"]', .metadata.labels.a, '.metadata.ownerReferences[uid="u"]']}
- steps:
  - {apply: a, with: {spec: {sl: [[1], [2]]}}, error: '.spec.sl: element 0: not supported: associative list with lists
    as elements'}
- steps:
  - {apply: a, with: {spec: {free: {}, map: {}, m: [], o: {}, any: null}}}
  object: {spec: {free: {}, m: [], map: {}, o: {}}}
  owners: {a Apply: [.spec.any, .spec.free, .spec.map, .spec.o]}
- steps:
  - {apply: a, with: {spec: {s: 1}}, error: '.spec.s: expected string, got &value.valueUnstructured{Value:1}'}
- steps:
  - {apply: a, with: {spec: {i: x}}, error: '.spec.i: expected numeric (int or float), got string'}
- steps:
  - {apply: a, with: {spec: {b: x}}, error: '.spec.b: expected boolean, got &{x}'}
- steps:
  - {apply: a, with: {spec: {o: x}}, error: '.spec.o: expected map, got &{x}'}
- steps:
  - {apply: a, with: {spec: {list: x}}, error: '.spec.list: expected list, got &{x}'}
- steps:
  - {apply: a, with: {spec: {unknown: x}}, error: '.spec.unknown: field not declared in schema'}
- steps:
  - {apply: a, with: {spec: {o: {unknown: x}}}, error: '.spec.o.unknown: field not declared in schema'}
- steps:
  - {apply: a, with: {spec: {mm: {x: {'y': 1}}}}, error: '.spec.mm.x.y: expected string, got &value.valueUnstructured{Value:1}'}
- steps:
  - {apply: a, with: {spec: {m: [{v: x}]}}, error: 'spec.m[0].k: Required value'}
- steps:
  - {apply: a, with: {spec: {m: [{k: a}, {k: a}]}}, error: '.spec.m: duplicate entries for key [k="a",p="TCP"]'}
- steps:
  - {apply: a, with: {spec: {set: [a, a]}}, error: '.spec.set: duplicate entries for key [="a"]'}
- steps:
  - {apply: a, with: {spec: {list: [1]}}, error: '.spec.list[0]: expected string, got &value.valueUnstructured{Value:1}'}
- steps:
  - {apply: a, with: {spec: {atomic: {c: 1}}}, error: '.spec.atomic.c: field not declared in schema'}
- steps:
  - {apply: a, with: {spec: {port: true}}, error: 'spec.port: Invalid value: "boolean": spec.port in body must be
    of type integer,string: "boolean"'}
- steps:
  - {apply: a, with: {spec: {m: [{k: a, v: x}, {k: b}], mo: {x: {a: a}}, ll: [[1]], open: {z: {a: 1}}}}}
  - {apply: b, with: {spec: {m: [{k: c}, {k: a, l: [q]}], mo: {x: {b: b}, 'y': {a: a}}, open: {z: {b: 1}}}}}
  object: {spec: {ll: [[1]], m: [{k: c, p: TCP}, {k: a, l: [q], p: TCP, v: x}, {k: b, p: TCP}], mo: {x: {a: a, b: b}, 'y': {
    a: a}}, open: {z: {a: 1, b: 1}}}}
  owners: {a Apply: [.spec.ll, '.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].v', '.spec.m[k="b",p="TCP"]',
    '.spec.m[k="b",p="TCP"].k', .spec.mo.x, .spec.mo.x.a, .spec.open.z, .spec.open.z.a], b Apply: ['.spec.m[k="a",p="TCP"]',
    '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].l', '.spec.m[k="c",p="TCP"]', '.spec.m[k="c",p="TCP"].k',
    .spec.mo.x, .spec.mo.x.b, .spec.mo.y, .spec.mo.y.a, .spec.open.z, .spec.open.z.b]}
- steps:
  - {apply: a, with: {spec: {m: [{k: a, v: x}], ll: [[1]], atomic: {a: x}, any: {a: 1}}}}
  - {apply: b, with: {spec: {m: [{k: a, v: 'y'}], ll: [[2]], atomic: {b: x}, any: {a: 2}}}, conflicts: ['"a" .spec.any.a',
    '"a" .spec.atomic', '"a" .spec.ll', '"a" .spec.m[k="a",p="TCP"].v']}
  object: {spec: {any: {a: 1}, atomic: {a: x}, ll: [[1]], m: [{k: a, p: TCP, v: x}]}}
  owners: {a Apply: [.spec.any.a, .spec.atomic, .spec.ll, '.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].v']}
- steps:
  - {apply: a, with: {spec: {m: [{k: a, v: x}], ll: [[1]], atomic: {a: x}, any: {a: 1}}}}
  - {apply: b, force: true, with: {spec: {m: [{k: a, v: 'y'}], ll: [[2]], atomic: {b: x}, any: {a: 2}}}}
  object: {spec: {any: {a: 2}, atomic: {b: x}, ll: [[2]], m: [{k: a, p: TCP, v: 'y'}]}}
  owners: {a Apply: ['.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k'], b Apply: [.spec.any.a, .spec.atomic, .spec.ll,
    '.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].v']}
- steps:
  - {apply: a, with: {spec: {m: [{k: a, v: x}, {k: b}], mo: {x: {a: a}, 'y': {a: a}}, set: [a, b], open: {z: {a: 1}},
    map: {a: a, b: b}}}}
  - {apply: a, with: {spec: {m: [{k: b}], mo: {'y': {a: a}}, set: [b], map: {b: b}}}}
  object: {spec: {m: [{k: b, p: TCP}], map: {b: b}, mo: {'y': {a: a}}, set: [b]}}
  owners: {a Apply: ['.spec.m[k="b",p="TCP"]', '.spec.m[k="b",p="TCP"].k', .spec.map.b, .spec.mo.y, .spec.mo.y.a, '.spec.set[="b"]']}
- steps:
  - {update: u, with: {spec: {m: [{k: a, v: x}], ll: [[1]], mo: {x: {a: a}}, any: {a: {b: 1}}, open: {z: {a: 1}, a: x},
    port: 1}}}
  - {update: w, with: {spec: {m: [{k: a, v: 'y'}, {k: b}], ll: [[2]], mo: {x: {a: b}}, any: {a: {b: 2}}, open: {z: {
    a: 2}, a: x}, port: a}}}
  object: {spec: {any: {a: {b: 2}}, ll: [[2]], m: [{k: a, p: TCP, v: 'y'}, {k: b, p: TCP}], mo: {x: {a: b}}, open: {a: x,
    z: {a: 2}}, port: a}}
  owners: {u Update: [.spec, .spec.any, .spec.any.a, .spec.m, '.spec.m[k="a",p="TCP"]', '.spec.m[k="a",p="TCP"].k', '.spec.m[k="a",p="TCP"].p',
    .spec.mo, .spec.mo.x, .spec.open, .spec.open.a, .spec.open.z], w Update: [.spec.any.a.b, .spec.ll, '.spec.m[k="a",p="TCP"].v',
    '.spec.m[k="b",p="TCP"]', '.spec.m[k="b",p="TCP"].k', '.spec.m[k="b",p="TCP"].p', .spec.mo.x.a, .spec.open.z.a,
    .spec.port]}
