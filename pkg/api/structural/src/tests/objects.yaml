name: alternatives
schema:
  {type: object, properties: {spec: {type: object, properties: {any: {type: object, properties: {a: {type: string},
    b: {type: string}, c: {type: integer}}, anyOf: [{required: [a]}, {required: [b], properties: {c: {minimum: 5}}}]},
    one: {type: object, properties: {a: {type: string}, b: {type: string}, c: {type: integer}}, oneOf: [{required: [
    a]}, {required: [b]}, {required: [a, c]}]}, all: {type: string, allOf: [{minLength: 2}, {pattern: ^a},
    {maxLength: 4}]}, not: {type: object, properties: {a: {type: string}}, not: {required: [a]}}, ios: {
    x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], pattern: '^[0-9]+%$'}, deep: {
    type: object, properties: {l: {type: array, items: {type: object, properties: {x: {type: integer}}, anyOf: [
    {properties: {x: {minimum: 5}}}, {properties: {x: {maximum: 2}}}]}}}}, near: {type: object, properties: {
    k: {type: string}, v: {type: object, properties: {x: {type: integer}, 'y': {type: integer}}}}, oneOf: [
    {properties: {k: {enum: [a]}, v: {required: [x]}}}, {properties: {k: {enum: [b]}, v: {required: ['y'],
    properties: {'y': {minimum: 3}}}}}]}}}}}
cases:
- new: {spec: {any: {a: x}, one: {a: x}, all: abc, not: {}, ios: 50%, deep: {l: [{x: 6}, {x: 1}]}, near: {k: b, v: {
    'y': 3}}}}
- new: {spec: {any: {}, one: {}, all: b, not: {a: x}, ios: 50, deep: {l: [{x: 3}]}, near: {k: c, v: {}}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.all\" must validate all the schemas (allOf)"
  - "<nil>: Invalid value: \"\": \"spec.any\" must validate at least one schema (anyOf)"
  - "<nil>: Invalid value: \"\": \"spec.deep.l[0]\" must validate at least one schema (anyOf)"
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "<nil>: Invalid value: \"\": \"spec.not\" must not validate the schema (not)"
  - "<nil>: Invalid value: \"\": \"spec.one\" must validate one and only one schema (oneOf). Found none valid"
  - "spec.all: Invalid value: \"b\": spec.all in body should be at least 2 chars long"
  - "spec.all: Invalid value: \"b\": spec.all in body should match '^a'"
  - "spec.any.a: Required value"
  - "spec.deep.l[0].x: Invalid value: 3: spec.deep.l[0].x in body should be greater than or equal to 5"
  - "spec.near.k: Unsupported value: \"c\": supported values: \"a\""
  - "spec.near.v.x: Required value"
  - "spec.one.a: Required value"
- new: {spec: {any: {b: x, c: 1}, one: {a: x, b: 'y', c: 1}, all: xyzuv, ios: x, near: {k: b, v: {x: 1}}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.all\" must validate all the schemas (allOf)"
  - "<nil>: Invalid value: \"\": \"spec.any\" must validate at least one schema (anyOf)"
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "<nil>: Invalid value: \"\": \"spec.one\" must validate one and only one schema (oneOf). Found 3 valid alternatives"
  - "spec.all: Invalid value: \"xyzuv\": spec.all in body should match '^a'"
  - "spec.all: Too long: may not be more than 4 bytes"
  - "spec.any.c: Invalid value: 1: spec.any.c in body should be greater than or equal to 5"
  - "spec.ios: Invalid value: \"x\": spec.ios in body should match '^[0-9]+%$'"
  - "spec.near.k: Unsupported value: \"b\": supported values: \"a\""
- new: {spec: {any: {c: 1}, one: {c: 1}, all: ab, ios: true, near: {k: b, v: {'y': 1}}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.any\" must validate at least one schema (anyOf)"
  - "<nil>: Invalid value: \"\": \"spec.ios\" must validate at least one schema (anyOf)"
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "<nil>: Invalid value: \"\": \"spec.one\" must validate one and only one schema (oneOf). Found none valid"
  - "spec.any.b: Required value"
  - "spec.any.c: Invalid value: 1: spec.any.c in body should be greater than or equal to 5"
  - "spec.ios: Invalid value: \"boolean\": spec.ios in body must be of type integer,string: \"boolean\""
  - "spec.ios: Invalid value: \"boolean\": spec.ios in body must be of type integer: \"boolean\""
  - "spec.near.v.y: Invalid value: 1: spec.near.v.y in body should be greater than or equal to 3"
  - "spec.one.a: Required value"
- new: {spec: {any: {a: 1}, one: {a: 1}, all: 1, not: 1, near: {k: a, v: {'y': 5}}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "<nil>: Invalid value: \"\": \"spec.not\" must not validate the schema (not)"
  - "spec.all: Invalid value: \"integer\": spec.all in body must be of type string: \"integer\""
  - "spec.any.a: Invalid value: \"integer\": spec.any.a in body must be of type string: \"integer\""
  - "spec.near.k: Unsupported value: \"a\": supported values: \"b\""
  - "spec.not: Invalid value: \"integer\": spec.not in body must be of type object: \"integer\""
  - "spec.one.a: Invalid value: \"integer\": spec.one.a in body must be of type string: \"integer\""
- new: {spec: {near: {v: {}}, any: null, all: ''}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.all\" must validate all the schemas (allOf)"
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "spec.all: Invalid value: \"\": spec.all in body should be at least 2 chars long"
  - "spec.all: Invalid value: \"\": spec.all in body should match '^a'"
  - "spec.near.v.x: Required value"
- new: {spec: {near: {k: x, v: {x: a, 'y': 1}}}}
  errors:
  - "<nil>: Invalid value: \"\": \"spec.near\" must validate one and only one schema (oneOf). Found none valid"
  - "spec.near.k: Unsupported value: \"x\": supported values: \"b\""
  - "spec.near.v.x: Invalid value: \"string\": spec.near.v.x in body must be of type integer: \"string\""
  - "spec.near.v.y: Invalid value: 1: spec.near.v.y in body should be greater than or equal to 3"
---
name: unknown fields
schema:
  {type: object, properties: {spec: {type: object, properties: {open: {type: object, x-kubernetes-preserve-unknown-fields: true,
    properties: {a: {type: object, properties: {b: {type: string}}}, l: {type: array, items: {type: object,
    properties: {x: {type: string}}}}}}, any: {x-kubernetes-preserve-unknown-fields: true}, free: {
    type: object}, every: {type: object, additionalProperties: true}, openevery: {type: object, additionalProperties: true,
    x-kubernetes-preserve-unknown-fields: true}, map: {type: object, additionalProperties: {type: object,
    properties: {x: {type: string}}}}, list: {type: array, x-kubernetes-preserve-unknown-fields: true, items: {
    type: object, properties: {x: {type: string}}}}, openitems: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}},
    ll: {type: array, items: {type: array, items: {type: object, properties: {x: {type: string}}}}}}}}}
cases:
- new: {spec: {open: {z: {'y': 1}, a: {b: x, c: 1}, l: [{x: a, 'y': b}]}, any: {a: {b: 1}}, free: {a: 1}}}
  becomes: {spec: {any: {a: {b: 1}}, free: {}, open: {a: {b: x}, l: [{x: a}], z: {'y': 1}}}}
  warnings:
  - "unknown field \"spec.free.a\""
  - "unknown field \"spec.open.a.c\""
  - "unknown field \"spec.open.l[0].y\""
- new: {spec: {any: [1, 1.0, 1.5, {a: null, b: 2.0}], every: {a: 1, b: {c: 1}, d: [{e: 1}]}, openevery: {a: 1, b: {c: 1}}}}
  becomes: {spec: {any: [1, 1, 1.5, {a: null, b: 2}], every: {a: 1, b: {}, d: [{}]}, openevery: {a: 1, b: {}}}}
  warnings:
  - "unknown field \"spec.every.b.c\""
  - "unknown field \"spec.every.d[0].e\""
  - "unknown field \"spec.openevery.b.c\""
- new: {spec: {map: {a.b: {x: a, 'y': b}, c: {z: 1}}, list: [{x: a, 'y': {z: 1}}], openitems: [{a: {b: 1}}], ll: [[{
    x: a, 'y': b}, {'y': 1}]]}}
  becomes: {spec: {list: [{x: a, 'y': {z: 1}}], ll: [[{x: a}, {}]], map: {a.b: {x: a}, c: {}}, openitems: [{a: {b: 1}}]}}
  warnings:
  - "unknown field \"spec.ll[0][0].y\""
  - "unknown field \"spec.ll[0][1].y\""
  - "unknown field \"spec.map.a.b.y\""
  - "unknown field \"spec.map.c.z\""
- new: {apiVersionx: 1, spec: {kind: a, metadata: {a: 1}, apiVersion: x}, Metadata: 1}
  becomes: {spec: {}}
  warnings:
  - "unknown field \"Metadata\""
  - "unknown field \"apiVersionx\""
  - "unknown field \"spec.apiVersion\""
  - "unknown field \"spec.kind\""
  - "unknown field \"spec.metadata\""
- new: {spec: {any: null, open: {z: null, a: null, l: null}, openevery: {a: null}, free: null}}
  becomes: {spec: {open: {z: null}, openevery: {a: null}}}
---
name: an object that keeps all
schema:
  {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {status: {type: object, properties: {a: {
    type: integer}}}}}
cases:
- new: {spec: {a: {b: [1, null]}}, x: null, status: {a: 1, b: 2}}
  becomes: {spec: {a: {b: [1, null]}}, status: {a: 1}, x: null}
  warnings:
  - "unknown field \"status.b\""
- new: {status: {a: x}}
  errors:
  - "status.a: Invalid value: \"string\": status.a in body must be of type integer: \"string\""
---
name: embedded objects
schema:
  {type: object, properties: {spec: {type: object, properties: {pod: {type: object, x-kubernetes-embedded-resource: true,
    x-kubernetes-preserve-unknown-fields: true}, typed: {type: object, x-kubernetes-embedded-resource: true,
    properties: {spec: {type: object, properties: {a: {type: string}}}}}, map: {type: object, additionalProperties: {
    type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}}, list: {
    type: array, items: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}}}}}}
cases:
- new: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {name: a, labels: {a: b}}, spec: {x: 1}}, typed: {apiVersion: v1,
    kind: Foo, metadata: {name: a}, spec: {a: b, c: d}, other: 1}}}
  becomes: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {labels: {a: b}, name: a}, spec: {x: 1}}, typed: {apiVersion: v1,
    kind: Foo, metadata: {name: a}, spec: {a: b}}}}
  warnings:
  - "unknown field \"spec.typed.other\""
  - "unknown field \"spec.typed.spec.c\""
- new: {spec: {pod: {metadata: {name: a, foo: bar, creationTimestamp: null}, spec: {}}, map: {x: {apiVersion: v1, kind: A,
    metadata: {bar: 1}}}, list: [{apiVersion: v1, kind: A, metadata: {bar: 1}}]}}
  warnings:
  - "unknown field \"spec.list[0].metadata.bar\""
  - "unknown field \"spec.map[x].metadata.bar\""
  - "unknown field \"spec.pod.metadata.foo\""
  errors:
  - "spec.pod.apiVersion: Required value"
  - "spec.pod.kind: Required value"
- new: {spec: {pod: {apiVersion: '', kind: ''}}}
  errors:
  - "spec.pod.apiVersion: Invalid value: \"\": must not be empty"
  - "spec.pod.kind: Invalid value: \"\": must not be empty"
- new: {spec: {pod: {apiVersion: a/b/c, kind: A_b, metadata: {name: a/b, namespace: A, generateName: .., labels: {a b: c
    d}, annotations: {a b: c}}}}}
  errors:
  - "spec.pod.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c"
  - "spec.pod.kind: Invalid value: \"A_b\": may have mixed case, but should otherwise match: a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')"
  - "spec.pod.metadata.annotations: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
  - "spec.pod.metadata.labels: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
  - "spec.pod.metadata.labels: Invalid value: \"c d\": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
  - "spec.pod.metadata.name: Invalid value: \"a/b\": may not contain '/'"
  - "spec.pod.metadata.namespace: Invalid value: \"A\": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
- new: {spec: {pod: {apiVersion: 1, kind: Pod}}}
  errors:
  - "400: spec.pod.apiVersion: Invalid value: 1: must be a string"
- new: {spec: {map: {x: {apiVersion: v1, kind: 1}}}}
  errors:
  - "400: spec.map[x].kind: Invalid value: 1: must be a string"
- new: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: 1}}}
  errors:
  - "400: spec.pod.metadata: Invalid value: 1: json: cannot unmarshal number into Go value of type v1.ObjectMeta"
- new: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {name: 1}}}}
  errors:
  - "400: spec.pod.metadata: Invalid value: {\"name\":1}: json: cannot unmarshal number into Go struct field ObjectMeta.name of type string"
- new: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: null}, typed: null}}
  becomes: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {}}}}
- new: {spec: {typed: {apiVersion: v1, kind: Pod, metadata: {labels: {a: 1}}}}}
  errors:
  - "400: spec.typed.metadata: Invalid value: {\"labels\":{\"a\":1}}: json: cannot unmarshal number into Go struct field ObjectMeta.labels of type string"
---
name: defaults
schema:
  {type: object, properties: {spec: {type: object, default: {a: 1}, properties: {a: {type: integer, default: 2}, 'n': {
    type: integer, nullable: true, default: 3}, s: {type: string, nullable: true}, o: {type: object, default: {},
    properties: {x: {type: string, default: 'y'}}}, p: {type: object, properties: {x: {type: string, default: 'y'}}},
    m: {type: object, additionalProperties: {type: object, default: {x: z}, properties: {x: {type: string, default: 'y'}}}},
    l: {type: array, items: {type: object, default: {x: z}, properties: {x: {type: string, default: 'y'}}}},
    li: {type: array, items: {type: integer, default: 7}}, d: {type: object, nullable: true, default: null}}}}}
cases:
- new: {}
  becomes: {spec: {a: 1, 'n': 3, o: {x: 'y'}}}
- new: {spec: null}
  becomes: {spec: {a: 1, 'n': 3, o: {x: 'y'}}}
- new: {spec: {}}
  becomes: {spec: {a: 2, 'n': 3, o: {x: 'y'}}}
- new: {spec: {a: null, 'n': null, s: null, o: null, p: null}}
  becomes: {spec: {a: 2, 'n': null, o: {x: 'y'}, s: null}}
- new: {spec: {m: {a: null, b: {}, c: {x: null}}, l: [null, {}, {x: null}], li: [null, 1]}}
  becomes: {spec: {a: 2, l: [{x: z}, {x: 'y'}, {x: 'y'}], li: [7, 1], m: {a: {x: z}, b: {x: 'y'}, c: {x: 'y'}}, 'n': 3, o: {
    x: 'y'}}}
- new: {spec: {p: {}, m: {}, l: []}}
  becomes: {spec: {a: 2, l: [], m: {}, 'n': 3, o: {x: 'y'}, p: {x: 'y'}}}
- new: {spec: {m: null, l: null}}
  becomes: {spec: {a: 2, 'n': 3, o: {x: 'y'}}}
---
name: scale
subresources: {status: {}, scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.n.replicas, labelSelectorPath: .status.selector}}
schema:
  {type: object, properties: {spec: {type: object, x-kubernetes-preserve-unknown-fields: true}, status: {type: object,
    x-kubernetes-preserve-unknown-fields: true}}}
cases:
- new: {spec: {replicas: 1}}
- new: {spec: {replicas: -1}}
  errors:
  - ".spec.replicas: Invalid value: -1: should be a non-negative integer"
- new: {spec: {replicas: 2147483648}}
  errors:
  - ".spec.replicas: Invalid value: 2147483648: should be less than or equal to 2147483647"
- new: {spec: {replicas: a}}
  errors:
  - ".spec.replicas: Invalid value: 0: .spec.replicas accessor error: a is of the type string, expected int64"
- new: {spec: {replicas: null}}
  errors:
  - ".spec.replicas: Invalid value: 0: .spec.replicas accessor error: <nil> is of the type <nil>, expected int64"
- new: {spec: {replicas: 1.5}}
  errors:
  - ".spec.replicas: Invalid value: 0: .spec.replicas accessor error: 1.5 is of the type float64, expected int64"
- old: {spec: {}}
  new: {status: {'n': {replicas: -1}, selector: 1}}
  part: status
  errors:
  - ".status.n.replicas: Invalid value: -1: should be a non-negative integer"
  - ".status.selector: Invalid value: \"\": .status.selector accessor error: 1 is of the type int64, expected string"
- old: {spec: {}}
  new: {status: {'n': {replicas: x}, selector: {a: [1, b]}}}
  part: status
  errors:
  - ".status.n.replicas: Invalid value: 0: .status.n.replicas accessor error: x is of the type string, expected int64"
  - ".status.selector: Invalid value: \"\": .status.selector accessor error: map[a:[1 b]] is of the type map[string]interface {}, expected string"
- old: {spec: {}}
  new: {status: {'n': 5}}
  part: status
  errors:
  - ".status.n.replicas: Invalid value: 0: .status.n.replicas accessor error: 5 is of the type int64, expected map[string]interface{}"
- old: {spec: {}}
  new: {status: {'n': {replicas: 4294967296}, selector: a}}
  part: status
  errors:
  - ".status.n.replicas: Invalid value: 4294967296: should be less than or equal to 2147483647"
