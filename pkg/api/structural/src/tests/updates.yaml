name: what did not change is forgiven
subresources: {status: {}}
schema:
  {type: object, properties: {status: {type: object, required: [z], properties: {s: {type: integer, maximum: 5}, t: {
    type: string}}}, spec: {type: object, required: [r], properties: {r: {type: string}, 'n': {type: integer,
    maximum: 5}, t: {type: string}, e: {type: string, enum: [a]}, o: {type: object, required: [q], properties: {
    q: {type: string}, 'n': {type: integer, maximum: 5}, t: {type: string}}}, l: {type: array, items: {
    type: integer, maximum: 5}}, m: {type: array, maxItems: 3, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [
    k], items: {type: object, required: [k], properties: {k: {type: string}, 'n': {type: integer, maximum: 5},
    t: {type: string}}}}, d: {type: object, additionalProperties: {type: integer, maximum: 5}}, a: {type: object,
    properties: {'n': {type: integer}, t: {type: string}}, allOf: [{properties: {'n': {maximum: 5}}}]}, open: {
    type: object, x-kubernetes-preserve-unknown-fields: true, maxProperties: 1}}}}}
cases:
- old: {spec: {'n': 9, r: a}}
  new: {spec: {'n': 9, r: b}}
- old: {spec: {'n': 9, r: a}}
  new: {spec: {'n': 8, r: a}}
  errors:
  - "spec.n: Invalid value: 8: spec.n in body should be less than or equal to 5"
- old: {spec: {'n': 9}}
  new: {spec: {'n': 9}}
- old: {spec: {'n': 9}}
  new: {spec: {'n': 9, t: a}}
  errors:
  - "spec.r: Required value"
- old: {spec: {r: a, o: {'n': 9}}}
  new: {spec: {r: b, o: {'n': 9}}}
- old: {spec: {r: a, o: {'n': 9}}}
  new: {spec: {r: b, o: {'n': 9, t: a}}}
  errors:
  - "spec.o.q: Required value"
- old: {spec: {r: a, l: [9, 8]}}
  new: {spec: {r: b, l: [9, 8]}}
- old: {spec: {r: a, l: [9, 8]}}
  new: {spec: {r: b, l: [9, 8, 1]}}
  errors:
  - "spec.l[0]: Invalid value: 9: spec.l[0] in body should be less than or equal to 5"
  - "spec.l[1]: Invalid value: 8: spec.l[1] in body should be less than or equal to 5"
- old: {spec: {r: a, m: [{k: a, 'n': 9}, {k: b, 'n': 9}]}}
  new: {spec: {r: b, m: [{k: b, 'n': 9}, {k: a, 'n': 9}]}}
- old: {spec: {r: a, m: [{k: a, 'n': 9}, {k: b, 'n': 9}]}}
  new: {spec: {r: b, m: [{k: b, 'n': 9, t: x}, {k: a, 'n': 8}, {k: c, 'n': 9}]}}
  errors:
  - "spec.m[1].n: Invalid value: 8: spec.m[1].n in body should be less than or equal to 5"
  - "spec.m[2].n: Invalid value: 9: spec.m[2].n in body should be less than or equal to 5"
- old: {spec: {r: a, m: [{k: a}, {k: b}, {k: c}, {k: d}]}}
  new: {spec: {r: b, m: [{k: d}, {k: a}, {k: b}, {k: c}]}}
- old: {spec: {r: a, m: [{k: a}, {k: b}, {k: c}, {k: d}]}}
  new: {spec: {r: b, m: [{k: d}, {k: a}, {k: b}, {k: e}]}}
  errors:
  - "spec.m: Too many: 4: must have at most 3 items"
- old: {spec: {r: a, d: {x: 9}}}
  new: {spec: {r: b, d: {x: 9, 'y': 9}}}
  errors:
  - "spec.d.y: Invalid value: 9: spec.d.y in body should be less than or equal to 5"
- old: {spec: {r: a, a: {'n': 9}}}
  new: {spec: {r: b, a: {'n': 9}}}
- old: {spec: {r: a, a: {'n': 9}}}
  new: {spec: {r: b, a: {'n': 9, t: a}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.a\" must validate all the schemas (allOf). None validated"
  - "spec.a.n: Invalid value: 9: spec.a.n in body should be less than or equal to 5"
- old: {spec: {r: a, a: {'n': 9}}}
  new: {spec: {r: b, a: {'n': 8}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.a\" must validate all the schemas (allOf). None validated"
  - "spec.a.n: Invalid value: 8: spec.a.n in body should be less than or equal to 5"
- old: {spec: {r: a, open: {a: 1, b: 2}}}
  new: {spec: {r: b, open: {a: 1, b: 2}}}
  errors:
  - "spec.open: Too many: 2: must have at most 1 item"
- old: {spec: {r: a, e: x}}
  new: {spec: {r: b, e: x}}
- old: {spec: {r: a, t: x}}
  new: {spec: {r: b, t: x, o: {t: 5, q: a}}}
  errors:
  - "spec.o.t: Invalid value: \"integer\": spec.o.t in body must be of type string: \"integer\""
- old: {spec: {r: a, 'n': 9}}
  new: {spec: {r: a, 'n': 9, o: {q: a, 'n': 9}}}
  errors:
  - "spec.o.n: Invalid value: 9: spec.o.n in body should be less than or equal to 5"
- old: {spec: {r: a}, status: {s: 9}}
  new: {status: {s: 9}}
  part: status
  becomes: {spec: {r: a}, status: {s: 9}}
- old: {spec: {r: a}, status: {s: 9}}
  new: {status: {s: 9, t: a}}
  part: status
  errors:
  - "status.z: Required value"
- old: {spec: {'n': 9}, status: {z: 1}}
  new: {status: {z: a}}
  part: status
  becomes: {spec: {'n': 9}, status: {}}
  warnings:
  - "unknown field \"status.z\""
