name: types
schema:
  {type: object, properties: {spec: {type: object, properties: {s: {type: string}, i: {type: integer}, 'n': {type: number},
    b: {type: boolean}, l: {type: array, items: {type: string}}, o: {type: object, properties: {x: {type: string}}},
    m: {type: object, additionalProperties: {type: integer}}, is: {x-kubernetes-int-or-string: true}, i32: {
    type: integer, format: int32}, sn: {type: string, nullable: true}}}}}
cases:
- new: {spec: {s: a, i: 1, 'n': 1.5, b: true, l: [a], o: {x: a}, m: {a: 1}, is: 1, i32: 1, sn: null}}
- new: {spec: {s: 1, i: a, 'n': a, b: a, l: a, o: a, m: a, is: true, i32: 1.5, sn: 1}}
  errors:
  - "spec.b: Invalid value: \"string\": spec.b in body must be of type boolean: \"string\""
  - "spec.i32: Invalid value: \"number\": spec.i32 in body must be of type integer: \"number\""
  - "spec.i: Invalid value: \"string\": spec.i in body must be of type integer: \"string\""
  - "spec.is: Invalid value: \"boolean\": spec.is in body must be of type integer,string: \"boolean\""
  - "spec.l: Invalid value: \"string\": spec.l in body must be of type array: \"string\""
  - "spec.m: Invalid value: \"string\": spec.m in body must be of type object: \"string\""
  - "spec.n: Invalid value: \"string\": spec.n in body must be of type number: \"string\""
  - "spec.o: Invalid value: \"string\": spec.o in body must be of type object: \"string\""
  - "spec.s: Invalid value: \"integer\": spec.s in body must be of type string: \"integer\""
  - "spec.sn: Invalid value: \"integer\": spec.sn in body must be of type string: \"integer\""
- new: {spec: {s: {}, i: [], 'n': {}, b: 1, l: {}, o: [], m: [], is: {}, i32: 99999999999}}
  errors:
  - "spec.b: Invalid value: \"integer\": spec.b in body must be of type boolean: \"integer\""
  - "spec.i: Invalid value: \"array\": spec.i in body must be of type integer: \"array\""
  - "spec.is: Invalid value: \"object\": spec.is in body must be of type integer,string: \"object\""
  - "spec.l: Invalid value: \"object\": spec.l in body must be of type array: \"object\""
  - "spec.m: Invalid value: \"array\": spec.m in body must be of type object: \"array\""
  - "spec.n: Invalid value: \"object\": spec.n in body must be of type number: \"object\""
  - "spec.o: Invalid value: \"array\": spec.o in body must be of type object: \"array\""
  - "spec.s: Invalid value: \"object\": spec.s in body must be of type string: \"object\""
- new: {spec: {i: 1.0, 'n': 1, is: 1.0, i32: 1.0}}
  becomes: {spec: {i: 1, i32: 1, is: 1, 'n': 1}}
- new: {spec: {i: 1.0000000001, is: 1.5}}
  errors:
  - "spec.is: Invalid value: \"number\": spec.is in body must be of type integer,string: \"number\""
- new: {spec: {s: null, i: null, l: null, o: null, m: null, is: null}}
  becomes: {spec: {}}
- new: {spec: {l: [a, null, 1], m: {a: null, b: x, c.d: 'y'}, o: {x: null}}}
  errors:
  - "spec.l[1]: Invalid value: \"null\": spec.l[1] in body must be of type string: \"null\""
  - "spec.l[2]: Invalid value: \"integer\": spec.l[2] in body must be of type string: \"integer\""
  - "spec.m.b: Invalid value: \"string\": spec.m.b in body must be of type integer: \"string\""
  - "spec.m.c.d: Invalid value: \"string\": spec.m.c.d in body must be of type integer: \"string\""
- new: {spec: null}
  becomes: {}
- new: {spec: []}
  errors:
  - "spec: Invalid value: \"array\": spec in body must be of type object: \"array\""
- new: {spec: {i: 9223372036854775807, 'n': 1.0e+30}}
- new: {spec: {i: 9223372036854775808}}
  errors:
  - "spec.i: Invalid value: \"number\": spec.i in body must be of type integer: \"number\""
- new: {spec: {s: a, foo: 1, o: {'y': {z: 1}}, l: [{a: 1}]}, bar: 1, kind2: x}
  warnings:
  - "unknown field \"bar\""
  - "unknown field \"kind2\""
  - "unknown field \"spec.foo\""
  - "unknown field \"spec.l[0].a\""
  - "unknown field \"spec.o.y\""
  errors:
  - "spec.l[0]: Invalid value: \"object\": spec.l[0] in body must be of type string: \"object\""
- new: {}
---
name: maps at the root of what is looked at
subresources: {status: {}}
schema:
  {type: object, properties: {status: {type: object, additionalProperties: {type: integer}}, spec: {type: object}}}
cases:
- old: {status: {a: 1}}
  new: {status: {a: x, b: 2}}
  part: status
  errors:
  - "status.a: Invalid value: \"string\": .a in body must be of type integer: \"string\""
- old: {status: {a: 1}}
  new: {status: {a: 2}}
  part: status
- old: {status: {a: 1}}
  new: {status: x}
  part: status
  errors:
  - "status: Invalid value: \"string\":  in body must be of type object: \"string\""
- old: {status: {a: 1}}
  new: {spec: {}, status: {a: x}}
  becomes: {spec: {}, status: {a: 1}}
---
name: texts
schema:
  {type: object, properties: {spec: {type: object, properties: {a: {type: string, minLength: 2, maxLength: 3}, c1: {
    type: string, maxLength: 1}, p: {type: string, minLength: 2, pattern: ^a+$}, e: {type: string, enum: [
    a, b]}, en: {type: string, nullable: true, enum: [a, b]}, ei: {type: integer, enum: [1, 2]}, enn: {
    type: string, nullable: true, enum: [a, null]}}}}}
cases:
- new: {spec: {a: äö, p: aa, e: a, en: a, ei: 1, enn: a}}
- new: {spec: {a: a, p: b, e: c, ei: 3, c1: ab}}
  errors:
  - "spec.a: Invalid value: \"a\": spec.a in body should be at least 2 chars long"
  - "spec.c1: Too long: may not be more than 1 byte"
  - "spec.e: Unsupported value: \"c\": supported values: \"a\", \"b\""
  - "spec.ei: Unsupported value: 3: supported values: \"1\", \"2\""
  - "spec.p: Invalid value: \"b\": spec.p in body should be at least 2 chars long"
- new: {spec: {a: äöüß, p: bb, e: ''}}
  errors:
  - "spec.a: Too long: may not be more than 3 bytes"
  - "spec.e: Unsupported value: \"\": supported values: \"a\", \"b\""
  - "spec.p: Invalid value: \"bb\": spec.p in body should match '^a+$'"
- new: {spec: {en: null}}
  errors:
  - "spec.en: Unsupported value: null: supported values: \"a\", \"b\""
- new: {spec: {enn: null}}
  errors:
  - "spec.enn: Unsupported value: null: supported values: \"a\", \"null\""
- new: {spec: {ei: 1.0}}
  becomes: {spec: {ei: 1}}
- new: {spec: {ei: 1.5}}
  errors:
  - "spec.ei: Invalid value: \"number\": spec.ei in body must be of type integer: \"number\""
---
name: numbers
schema:
  {type: object, properties: {spec: {type: object, properties: {i: {type: integer, minimum: 1, maximum: 5, multipleOf: 2},
    x: {type: integer, minimum: 1, exclusiveMinimum: true, maximum: 5, exclusiveMaximum: true}, 'n': {type: number,
    minimum: 0.5, maximum: 1.0e+21}, m: {type: number, multipleOf: 0.1}, f: {type: integer, maximum: 5.5},
    t: {type: number, maximum: 1.0e-05}}}}}
cases:
- new: {spec: {i: 2, x: 2, 'n': 0.5, m: 0.3, f: 5}}
- new: {spec: {i: 7, x: 1, 'n': 0.4, m: 0.25, f: 6, t: 1}}
  errors:
  - "spec.f: Invalid value: 6: spec.f in body should be less than or equal to 5"
  - "spec.i: Invalid value: 7: spec.i in body should be a multiple of 2"
  - "spec.i: Invalid value: 7: spec.i in body should be less than or equal to 5"
  - "spec.m: Invalid value: 0.25: spec.m in body should be a multiple of 0.1"
  - "spec.n: Invalid value: 0.4: spec.n in body should be greater than or equal to 0.5"
  - "spec.t: Invalid value: 1: spec.t in body should be less than or equal to 0"
  - "spec.x: Invalid value: 1: spec.x in body should be greater than 1"
- new: {spec: {i: 0, x: 5, 'n': 1.0e+22, t: 0.5}}
  errors:
  - "spec.i: Invalid value: 0: spec.i in body should be greater than or equal to 1"
  - "spec.n: Invalid value: 1e+22: spec.n in body should be less than or equal to 1e+21"
  - "spec.t: Invalid value: 0.5: spec.t in body should be less than or equal to 1e-05"
  - "spec.x: Invalid value: 5: spec.x in body should be less than 5"
- new: {spec: {i: -3, x: 5.0, 'n': 0.25, f: 5.5}}
  errors:
  - "spec.f: Invalid value: \"number\": spec.f in body must be of type integer: \"number\""
  - "spec.i: Invalid value: -3: spec.i in body should be a multiple of 2"
  - "spec.i: Invalid value: -3: spec.i in body should be greater than or equal to 1"
  - "spec.n: Invalid value: 0.25: spec.n in body should be greater than or equal to 0.5"
  - "spec.x: Invalid value: 5: spec.x in body should be less than 5"
---
name: factors that are none
schema:
  {type: object, properties: {spec: {type: object, properties: {i: {type: integer, multipleOf: -1}, 'n': {type: number,
    multipleOf: -0.5}, z: {type: number, multipleOf: 0}}}}}
cases:
- new: {spec: {i: -9223372036854775808, 'n': 3, z: 2.5}}
  errors:
  - "spec.i: Invalid value: -1: factor MultipleOf declared for spec.i must be positive: -1"
  - "spec.n: Invalid value: 0: factor MultipleOf declared for spec.n must be positive: 0"
  - "spec.z: Invalid value: 0: factor MultipleOf declared for spec.z must be positive: 0"
- new: {spec: {'n': 2.5}}
  errors:
  - "spec.n: Invalid value: -0.5: factor MultipleOf declared for spec.n must be positive: -0.5"
---
name: lists and objects
schema:
  {type: object, required: [spec], properties: {spec: {type: object, required: [a, b], minProperties: 1, maxProperties: 3,
    properties: {a: {type: array, minItems: 1, maxItems: 2, items: {type: integer}}, b: {type: object, maxProperties: 1,
    required: [x], additionalProperties: {type: string}}, c: {type: string}, d: {type: string}}}}}
cases:
- new: {spec: {a: [1], b: {x: a}}}
- new: {}
  errors:
  - "spec: Required value"
- new: {spec: {}}
  errors:
  - "spec.a: Required value"
  - "spec.b: Required value"
  - "spec: Invalid value: 0: spec in body should have at least 1 properties"
- new: {spec: {a: []}}
  errors:
  - "spec.a: Invalid value: 0: spec.a in body should have at least 1 items"
  - "spec.b: Required value"
- new: {spec: {a: [1, 2, x], b: {'y': 1}}}
  errors:
  - "spec.a: Too many: 3: must have at most 2 items"
  - "spec.a[2]: Invalid value: \"string\": spec.a[2] in body must be of type integer: \"string\""
  - "spec.b.x: Required value"
  - "spec.b.y: Invalid value: \"integer\": spec.b.y in body must be of type string: \"integer\""
- new: {spec: {a: [1], b: {x: 1, 'y': 2}}}
  errors:
  - "spec.b.x: Invalid value: \"integer\": spec.b.x in body must be of type string: \"integer\""
  - "spec.b.y: Invalid value: \"integer\": spec.b.y in body must be of type string: \"integer\""
  - "spec.b: Too many: 2: must have at most 1 item"
- new: {spec: {a: [x], b: {x: 1}, c: a, d: 1}}
  errors:
  - "spec.a[0]: Invalid value: \"string\": spec.a[0] in body must be of type integer: \"string\""
  - "spec.b.x: Invalid value: \"integer\": spec.b.x in body must be of type string: \"integer\""
  - "spec.d: Invalid value: \"integer\": spec.d in body must be of type string: \"integer\""
  - "spec: Too many: 4: must have at most 3 items"
- new: {spec: {a: null, b: {x: a}}}
  errors:
  - "spec.a: Required value"
---
name: lists that are sets and maps
schema:
  {type: object, properties: {spec: {type: object, properties: {s: {type: array, x-kubernetes-list-type: set, items: {
    type: string}}, i: {type: array, x-kubernetes-list-type: set, items: {type: number}}, m: {type: array,
    x-kubernetes-list-type: map, x-kubernetes-list-map-keys: ['n'], items: {type: object, required: ['n'],
    properties: {'n': {type: string}, v: {type: integer}}}}, t: {type: array, x-kubernetes-list-type: map,
    x-kubernetes-list-map-keys: ['n', p], items: {type: object, required: ['n'], properties: {'n': {type: string},
    p: {type: string, default: TCP}}}}, o: {type: array, x-kubernetes-list-type: set, items: {type: object,
    x-kubernetes-map-type: atomic, properties: {a: {type: string}}}}, d: {type: object, additionalProperties: {
    type: array, x-kubernetes-list-type: set, items: {type: string}}}}}}}
cases:
- new: {spec: {s: [a, b], i: [1, 1.5, 2], m: [{'n': a}, {'n': b}], t: [{'n': a}, {'n': a, p: UDP}], o: [{a: a}, {a: b}]}}
  becomes: {spec: {i: [1, 1.5, 2], m: [{'n': a}, {'n': b}], o: [{a: a}, {a: b}], s: [a, b], t: [{'n': a, p: TCP}, {'n': a,
    p: UDP}]}}
- new: {spec: {s: [a, b, a, a, b], i: [1, 1], m: [{'n': a}, {'n': b}, {'n': a, v: 1}], t: [{'n': a}, {'n': a, p: TCP}],
    o: [{a: a}, {a: a}], d: {x.y: [a, a]}}}
  errors:
  - "spec.d[x.y][1]: Duplicate value: \"a\""
  - "spec.i[1]: Duplicate value: 1"
  - "spec.m[2]: Duplicate value: {\"n\":\"a\"}"
  - "spec.o[1]: Duplicate value: {\"a\":\"a\"}"
  - "spec.s[2]: Duplicate value: \"a\""
  - "spec.s[4]: Duplicate value: \"b\""
  - "spec.t[1]: Duplicate value: {\"n\":\"a\",\"p\":\"TCP\"}"
- new: {spec: {m: [{v: 1}, {v: 2}]}}
  errors:
  - "spec.m[0].n: Required value"
  - "spec.m[1].n: Required value"
  - "spec.m[1]: Duplicate value: {}"
- new: {spec: {m: [a, b]}}
  errors:
  - "spec.m[0]: Invalid value: \"a\": must be an object for an array of list-type map"
  - "spec.m[0]: Invalid value: \"string\": spec.m[0] in body must be of type object: \"string\""
  - "spec.m[1]: Invalid value: \"string\": spec.m[1] in body must be of type object: \"string\""
- old: {spec: {s: [a, a], m: [{'n': a}]}}
  new: {spec: {s: [a, a, b, b], m: [{'n': a}, {'n': a}]}}
- old: {spec: {s: [a]}}
  new: {spec: {s: [a, a]}}
  errors:
  - "spec.s[1]: Duplicate value: \"a\""
---
name: formats
schema:
  {type: object, properties: {spec: {type: object, properties: {byte: {type: string, format: byte}, cidr: {type: string,
    format: cidr}, date: {type: string, format: date}, dt: {type: string, format: date-time}, datetime: {
    type: string, format: datetime}, duration: {type: string, format: duration}, email: {type: string, format: email},
    hostname: {type: string, format: hostname}, ipv4: {type: string, format: ipv4}, ipv6: {type: string, format: ipv6},
    mac: {type: string, format: mac}, uri: {type: string, format: uri}, uuid: {type: string, format: uuid},
    other: {type: string, format: other}, int32: {type: string, format: int32}, password: {type: string, format: password},
    isbn: {type: string, format: isbn}, cc: {type: string, format: creditcard}, color: {type: string, format: hexcolor},
    rgb: {type: string, format: rgbcolor}, ssn: {type: string, format: ssn}, uuid4: {type: string, format: uuid4},
    bson: {type: string, format: bsonobjectid}, ao: {x-kubernetes-int-or-string: true, anyOf: [{type: integer},
    {type: string}], format: ipv4}, arr: {type: array, format: cidr, items: {type: string}}, db: {type: number,
    format: double}}}}}
cases:
- new: {spec: {byte: MQ==, cidr: 10.0.0.0/8, date: '2026-11-21', dt: '2026-11-21T10:00:00Z', datetime: '2026-11-21T10:00:00Z',
    duration: 1h, email: a@b, hostname: example.com, ipv4: 1.2.3.4, ipv6: '::1', mac: '01:23:45:67:89:ab', uri: 'http://a',
    uuid: 00000000-0000-4000-8000-000000000000, other: x, int32: x}}
- new: {spec: {byte: '', cidr: '', date: '', dt: '', datetime: '', duration: '', email: '', hostname: '', ipv4: '', ipv6: '',
    mac: '', uri: '', uuid: '', password: '', isbn: '', cc: '', color: '', rgb: '', ssn: '', uuid4: '', bson: ''}}
  errors:
  - "spec.bson: Invalid value: \"\": spec.bson in body must be of type bsonobjectid: \"\""
  - "spec.byte: Invalid value: \"\": spec.byte in body must be of type byte: \"\""
  - "spec.cc: Invalid value: \"\": spec.cc in body must be of type creditcard: \"\""
  - "spec.cidr: Invalid value: \"\": spec.cidr in body must be of type cidr: \"\""
  - "spec.color: Invalid value: \"\": spec.color in body must be of type hexcolor: \"\""
  - "spec.date: Invalid value: \"\": spec.date in body must be of type date: \"\""
  - "spec.datetime: Invalid value: \"\": spec.datetime in body must be of type datetime: \"\""
  - "spec.dt: Invalid value: \"\": spec.dt in body must be of type date-time: \"\""
  - "spec.duration: Invalid value: \"\": spec.duration in body must be of type duration: \"\""
  - "spec.email: Invalid value: \"\": spec.email in body must be of type email: \"\""
  - "spec.hostname: Invalid value: \"\": spec.hostname in body must be of type hostname: \"\""
  - "spec.ipv4: Invalid value: \"\": spec.ipv4 in body must be of type ipv4: \"\""
  - "spec.ipv6: Invalid value: \"\": spec.ipv6 in body must be of type ipv6: \"\""
  - "spec.isbn: Invalid value: \"\": spec.isbn in body must be of type isbn: \"\""
  - "spec.mac: Invalid value: \"\": spec.mac in body must be of type mac: \"\""
  - "spec.rgb: Invalid value: \"\": spec.rgb in body must be of type rgbcolor: \"\""
  - "spec.ssn: Invalid value: \"\": spec.ssn in body must be of type ssn: \"\""
  - "spec.uri: Invalid value: \"\": spec.uri in body must be of type uri: \"\""
  - "spec.uuid4: Invalid value: \"\": spec.uuid4 in body must be of type uuid4: \"\""
  - "spec.uuid: Invalid value: \"\": spec.uuid in body must be of type uuid: \"\""
- new: {spec: {byte: M, cidr: 10.0.0.1, date: '2026-11-31', dt: '2026-11-21', datetime: x, duration: x, email: x, hostname: my-host,
    ipv4: '::1', ipv6: 1.2.3.4, mac: x, uri: x, uuid: x}}
  errors:
  - "spec.byte: Invalid value: \"M\": spec.byte in body must be of type byte: \"M\""
  - "spec.cidr: Invalid value: \"10.0.0.1\": spec.cidr in body must be of type cidr: \"10.0.0.1\""
  - "spec.date: Invalid value: \"2026-11-31\": spec.date in body must be of type date: \"2026-11-31\""
  - "spec.datetime: Invalid value: \"x\": spec.datetime in body must be of type datetime: \"x\""
  - "spec.dt: Invalid value: \"2026-11-21\": spec.dt in body must be of type date-time: \"2026-11-21\""
  - "spec.duration: Invalid value: \"x\": spec.duration in body must be of type duration: \"x\""
  - "spec.email: Invalid value: \"x\": spec.email in body must be of type email: \"x\""
  - "spec.hostname: Invalid value: \"my-host\": spec.hostname in body must be of type hostname: \"my-host\""
  - "spec.ipv4: Invalid value: \"::1\": spec.ipv4 in body must be of type ipv4: \"::1\""
  - "spec.ipv6: Invalid value: \"1.2.3.4\": spec.ipv6 in body must be of type ipv6: \"1.2.3.4\""
  - "spec.mac: Invalid value: \"x\": spec.mac in body must be of type mac: \"x\""
  - "spec.uri: Invalid value: \"x\": spec.uri in body must be of type uri: \"x\""
  - "spec.uuid: Invalid value: \"x\": spec.uuid in body must be of type uuid: \"x\""
- new: {spec: {byte: 1, cidr: true, date: {}, dt: [], ipv4: 1.5, uuid: null, db: a}}
  errors:
  - "spec.byte: Invalid value: \"int64\": spec.byte in body must be of type byte: \"int64\""
  - "spec.cidr: Invalid value: \"\": spec.cidr in body must be of type cidr: \"\""
  - "spec.date: Invalid value: \"\": spec.date in body must be of type date: \"\""
  - "spec.db: Invalid value: \"string\": spec.db in body must be of type number: \"string\""
  - "spec.ipv4: Invalid value: \"float64\": spec.ipv4 in body must be of type ipv4: \"float64\""
- new: {spec: {ao: 1}}
- new: {spec: {ao: x}}
  errors:
  - "spec.ao: Invalid value: \"x\": spec.ao in body must be of type ipv4: \"x\""
- new: {spec: {arr: 1, hostname: localhost, dt: '2026-11-21 10:00:00Z', duration: 3 weeks, ipv4: '::ffff:1.2.3.4', ipv6: '::ffff:1.2.3.4',
    mac: 0123.4567.89ab, uri: /a b, email: A <a@b>}}
  errors:
  - "spec.arr: Invalid value: \"int64\": spec.arr in body must be of type cidr: \"int64\""
  - "spec.dt: Invalid value: \"2026-11-21 10:00:00Z\": spec.dt in body must be of type date-time: \"2026-11-21 10:00:00Z\""
- new: {spec: {arr: [x], db: 1, hostname: a_b.com, dt: '2026-11-21t10:00:00.123+01:00', duration: '1', ipv4: 010.0.0.1,
    uri: 'a:b', cidr: '::1/129', uuid: '00000000000040008000000000000000', isbn: 978-0321751041, cc: 4111 1111
    1111 1111, color: '#FFF', rgb: 'rgb(0,0,255)', ssn: 111-11-1111, uuid4: 00000000-0000-4000-8000-000000000000,
    bson: 0123456789abcdef01234567}}
  errors:
  - "spec.cidr: Invalid value: \"::1/129\": spec.cidr in body must be of type cidr: \"::1/129\""
  - "spec.duration: Invalid value: \"1\": spec.duration in body must be of type duration: \"1\""
  - "spec.hostname: Invalid value: \"a_b.com\": spec.hostname in body must be of type hostname: \"a_b.com\""
- new: {spec: {db: 1.5, hostname: abc-def.example.com, uri: 'http://a b', duration: 5 fortnights, cidr: 10.0.0.0/08}}
  errors:
  - "spec.duration: Invalid value: \"5 fortnights\": spec.duration in body must be of type duration: \"5 fortnights\""
  - "spec.uri: Invalid value: \"http://a b\": spec.uri in body must be of type uri: \"http://a b\""
