name: broken rules
schema:
  {type: object, properties: {spec: {type: object, x-kubernetes-validations: [{rule: self.min <= self.max, message: ' min
    must not exceed max '}, {rule: self.max < 100}, {rule: self.min != 3, messageExpression: '''min is %d''.format([self.min])',
    fieldPath: .min}, {rule: self.min != 4, reason: FieldValueForbidden, message: forbidden}, {rule: self.min
    != 5, reason: FieldValueRequired, message: required, fieldPath: '.labels[''a.b'']'}, {rule: self.min
    != 6, reason: FieldValueDuplicate, message: duplicate}, {rule: self.min != 7, messageExpression: '''
    ''', message: fallback}, {rule: self.min != 8, messageExpression: self.text}, {rule: self.min != 9,
    messageExpression: '''%d''.format([1 / (self.min - 9)])', message: fallback}], properties: {min: {type: integer,
    default: 0}, max: {type: integer, default: 50}, text: {type: string, maxLength: 10}, labels: {type: object,
    additionalProperties: {type: string}}}}}}
cases:
- new: {spec: {min: 1, max: 2}}
- new: {spec: {min: 2, max: 1}}
  errors:
  - "spec: Invalid value: \"object\": min must not exceed max"
- new: {spec: {min: 200, max: 100}}
  errors:
  - "spec: Invalid value: \"object\": failed rule: self.max < 100"
  - "spec: Invalid value: \"object\": min must not exceed max"
- new: {spec: {min: 3}}
  errors:
  - "spec.min: Invalid value: \"object\": min is 3"
- new: {spec: {min: 4}}
  errors:
  - "spec: Forbidden: forbidden"
- new: {spec: {min: 5}}
  errors:
  - "spec.labels[a.b]: Required value: required"
- new: {spec: {min: 6}}
  errors:
  - "spec: Duplicate value: \"object\""
- new: {spec: {min: 7}}
  errors:
  - "spec: Invalid value: \"object\": fallback"
- new: {spec: {min: 8}}
  errors:
  - "spec: Invalid value: \"object\": failed rule: self.min != 8"
- new: {spec: {min: 8, text: "a\nb"}}
  errors:
  - "spec: Invalid value: \"object\": failed rule: self.min != 8"
- new: {spec: {min: 8, text: x}}
  errors:
  - "spec: Invalid value: \"object\": x"
- new: {spec: {min: 9}}
  errors:
  - "spec: Invalid value: \"object\": fallback"
- new: {spec: {min: a, max: 1}}
  errors:
  - "<nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"
  - "spec.min: Invalid value: \"string\": spec.min in body must be of type integer: \"string\""
- new: {spec: {text: 12345678901}}
  errors:
  - "<nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"
  - "spec.text: Invalid value: \"integer\": spec.text in body must be of type string: \"integer\""
- new: {spec: {text: '12345678901'}}
  errors:
  - "<nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"
  - "spec.text: Too long: may not be more than 10 bytes"
- new: {spec: {min: 1, max: 2, text: x, foo: 1}}
  becomes: {spec: {max: 2, min: 1, text: x}}
  warnings:
  - "unknown field \"spec.foo\""
- new: {}
---
name: rules everywhere
schema:
  {type: object, x-kubernetes-validations: [{rule: self.metadata.name != 'c9'}, {rule: self.kind != ''}], properties: {
    spec: {type: object, properties: {s: {type: string, maxLength: 20, x-kubernetes-validations: [{rule: self !=
    'bad'}]}, a.b: {type: integer, x-kubernetes-validations: [{rule: self > 0}]}, é: {type: integer,
    x-kubernetes-validations: [{rule: self > 0}]}, l: {type: array, maxItems: 5, x-kubernetes-validations: [
    {rule: self.size() != 2}], items: {type: integer, nullable: true, x-kubernetes-validations: [{rule: self
    < 10, message: too large}]}}, m: {type: object, maxProperties: 5, additionalProperties: {type: string,
    maxLength: 10, x-kubernetes-validations: [{rule: self.startsWith('a')}]}}, set: {type: array, maxItems: 5,
    x-kubernetes-list-type: set, items: {type: string, maxLength: 10}, x-kubernetes-validations: [{rule: 'self
    == [''b'', ''a''] || self.size() > 2'}]}, p: {x-kubernetes-int-or-string: true, x-kubernetes-validations: [
    {rule: self == 80 || self == 'http'}, {rule: self + 1 > 5}]}, pod: {type: object, x-kubernetes-embedded-resource: true,
    x-kubernetes-preserve-unknown-fields: true, x-kubernetes-validations: [{rule: self.kind == 'Pod' && self.metadata.name
    != 'x'}]}, t: {type: string, format: date-time, x-kubernetes-validations: [{rule: 'self > timestamp(''2026-01-01T00:00:00Z'')'}]},
    d: {type: string, format: duration, x-kubernetes-validations: [{rule: self >= duration('1m')}]}, 'n': {
    type: number, x-kubernetes-validations: [{rule: self < 1.5}]}, ns: {type: object, properties: {namespace: {
    type: string}}, x-kubernetes-validations: [{rule: '!has(self.__namespace__) || self.__namespace__
    == ''a'''}]}, k: {type: object, maxProperties: 5, additionalProperties: {type: integer}, x-kubernetes-validations: [
    {rule: 'self[''a''] == 1'}]}}}}}
cases:
- new: {spec: {s: ok, a.b: 1, é: 1, l: [1, null, 3], m: {x: ab}, set: [a, b], p: 80, t: '2026-02-01T00:00:00Z', d: 1h,
    'n': 1, ns: {namespace: a}, k: {a: 1}}}
- new: {spec: {s: bad, a.b: 0, é: 0, l: [10, 11], m: {x.y: b, z: a}, set: [a, c], p: http}}
  errors:
  - "spec.a.b: Invalid value: \"integer\": failed rule: self > 0"
  - "spec.l: Invalid value: \"array\": failed rule: self.size() != 2"
  - "spec.l[0]: Invalid value: \"integer\": too large"
  - "spec.l[1]: Invalid value: \"integer\": too large"
  - "spec.m[x.y]: Invalid value: \"string\": failed rule: self.startsWith('a')"
  - "spec.p: Invalid value: \"\": 'no such overload': call arguments did not match a supported operator, function or macro signature for rule: self + 1 > 5"
  - "spec.s: Invalid value: \"string\": failed rule: self != 'bad'"
  - "spec.set: Invalid value: \"array\": failed rule: self == ['b', 'a'] || self.size() > 2"
  - "spec.é: Invalid value: \"integer\": failed rule: self > 0"
- new: {spec: {t: '2025-01-01T00:00:00Z', d: 1s, 'n': 2, ns: {namespace: b}, k: {b: 1}, p: 3}}
  errors:
  - "spec.d: Invalid value: \"string\": failed rule: self >= duration('1m')"
  - "spec.k: Invalid value: \"object\": no such key: a evaluating rule: self['a'] == 1"
  - "spec.n: Invalid value: \"number\": failed rule: self < 1.5"
  - "spec.ns: Invalid value: \"object\": failed rule: !has(self.__namespace__) || self.__namespace__ == 'a'"
  - "spec.p: Invalid value: \"\": failed rule: self + 1 > 5"
  - "spec.p: Invalid value: \"\": failed rule: self == 80 || self == 'http'"
  - "spec.t: Invalid value: \"string\": failed rule: self > timestamp('2026-01-01T00:00:00Z')"
- new: {spec: {k: {a: 2}, pod: {apiVersion: v1, kind: Foo, metadata: {name: a}}}}
  errors:
  - "spec.k: Invalid value: \"object\": failed rule: self['a'] == 1"
  - "spec.pod: Invalid value: \"object\": failed rule: self.kind == 'Pod' && self.metadata.name != 'x'"
- new: {spec: {pod: {apiVersion: v1, kind: Pod, metadata: {name: x}}}}
  errors:
  - "spec.pod: Invalid value: \"object\": failed rule: self.kind == 'Pod' && self.metadata.name != 'x'"
- new: {spec: {pod: {apiVersion: v1, kind: Pod}}}
  errors:
  - "spec.pod: Invalid value: \"object\": no such key: metadata evaluating rule: self.kind == 'Pod' && self.metadata.name != 'x'"
- new: {}
- new: {}
- new: {}
- new: {}
  errors:
  - "<nil>: Invalid value: \"object\": failed rule: self.metadata.name != 'c9'"
- new: {}
---
name: rules about updates
schema:
  {type: object, properties: {spec: {type: object, properties: {fixed: {type: string, maxLength: 9, x-kubernetes-validations: [
    {rule: self == oldSelf, message: immutable}]}, grows: {type: integer, x-kubernetes-validations: [{rule: '!oldSelf.hasValue()
    || self >= oldSelf.value()', optionalOldSelf: true}]}, first: {type: integer, x-kubernetes-validations: [
    {rule: oldSelf.hasValue() || self == 1, optionalOldSelf: true}]}, m: {type: array, maxItems: 5, x-kubernetes-list-type: map,
    x-kubernetes-list-map-keys: [k], items: {type: object, required: [k], properties: {k: {type: string, maxLength: 9},
    v: {type: integer}}, x-kubernetes-validations: [{rule: self.v == oldSelf.v}, {rule: self.v < 10}]}},
    l: {type: array, maxItems: 5, items: {type: integer, x-kubernetes-validations: [{rule: self < 10}]}}, small: {
    type: integer, x-kubernetes-validations: [{rule: self < 10}]}, o: {type: object, x-kubernetes-validations: [
    {rule: self.a < 10}], properties: {a: {type: integer}, b: {type: integer}}}, d: {type: object, maxProperties: 5,
    additionalProperties: {type: integer, x-kubernetes-validations: [{rule: self <= oldSelf}]}}, t: {type: string}}}}}
cases:
- old: {spec: {fixed: a, grows: 1, first: 5}}
  new: {spec: {fixed: b, grows: 0, first: 7}}
  errors:
  - "spec.fixed: Invalid value: \"string\": immutable"
  - "spec.grows: Invalid value: \"integer\": failed rule: !oldSelf.hasValue() || self >= oldSelf.value()"
- old: {spec: {}}
  new: {spec: {fixed: b, grows: 0, first: 7}}
  errors:
  - "spec.first: Invalid value: \"integer\": failed rule: oldSelf.hasValue() || self == 1"
- old: {spec: {fixed: a}}
  new: {spec: {grows: 1, first: 1}}
- old: {spec: {m: [{k: a, v: 1}, {k: b, v: 20}]}}
  new: {spec: {m: [{k: b, v: 20}, {k: a, v: 2}, {k: c, v: 30}]}}
  warnings:
  - "spec.m[0]: Invalid value: \"object\": failed rule: self.v < 10"
  errors:
  - "spec.m[1]: Invalid value: \"object\": failed rule: self.v == oldSelf.v"
  - "spec.m[2]: Invalid value: \"object\": failed rule: self.v < 10"
- old: {spec: {l: [20, 30]}}
  new: {spec: {l: [20, 30], t: a}}
  warnings:
  - "spec.l[0]: Invalid value: \"integer\": failed rule: self < 10"
  - "spec.l[1]: Invalid value: \"integer\": failed rule: self < 10"
- old: {spec: {l: [20, 30]}}
  new: {spec: {l: [20, 30, 1]}}
  errors:
  - "spec.l[0]: Invalid value: \"integer\": failed rule: self < 10"
  - "spec.l[1]: Invalid value: \"integer\": failed rule: self < 10"
- old: {spec: {small: 20}}
  new: {spec: {small: 20, t: x}}
  warnings:
  - "spec.small: Invalid value: \"integer\": failed rule: self < 10"
- old: {spec: {small: 20}}
  new: {spec: {small: 21}}
  errors:
  - "spec.small: Invalid value: \"integer\": failed rule: self < 10"
- old: {spec: {o: {a: 20}}}
  new: {spec: {o: {a: 20}, t: a}}
  warnings:
  - "spec.o: Invalid value: \"object\": failed rule: self.a < 10"
- old: {spec: {o: {a: 20}}}
  new: {spec: {o: {a: 20, b: 1}}}
  errors:
  - "spec.o: Invalid value: \"object\": failed rule: self.a < 10"
- old: {spec: {d: {a: 1, b: 2}}}
  new: {spec: {d: {a: 2, b: 1, c: 5}}}
  errors:
  - "spec.d[a]: Invalid value: \"integer\": failed rule: self <= oldSelf"
---
name: what rules cost
schema:
  {type: object, properties: {o: {type: object, properties: {l: {type: array, maxItems: 16, items: {type: integer}},
    s: {type: string, maxLength: 250}}, x-kubernetes-validations: [{rule: 'self.l.all(a, self.l.all(b, self.l.all(c,
    !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a, self.l.all(b,
    self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}, {rule: 'self.l.all(a,
    self.l.all(b, self.l.all(c, !self.s.matches(''^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb''))))'}]}}}
cases:
- new: {o: {l: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], s: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}
- new: {o: {l: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], s: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}
  errors:
  - "o: Invalid value: \"object\": validation failed due to running out of cost budget, no further validation rules will be run"
- new: {o: {l: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], s: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}
  errors:
  - "o: Invalid value: \"object\": 'operation cancelled: actual cost limit exceeded': no further validation rules will be run due to call cost exceeds limit for rule: self.l.all(a, self.l.all(b, self.l.all(c, !self.s.matches('^bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb'))))"
