//! Which of several matches counts.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "exact paths match only themselves",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {type: Exact, value: /one}}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{path: {type: Exact, value: /two}}], backendRefs: [{name: two, port: 80}]}",
            expected: "
                GET /one => one
                GET /two => two
                GET / => 404
                GET /one/example => 404
                GET /two/ => 404
                GET /Two => 404",
        }],
    },
    Case {
        name: "headers are compared exactly, and more count more",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{headers: [{name: version, value: one}]}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{headers: [{name: Version, value: two}]}], backendRefs: [{name: two, port: 80}]}
                  - {matches: [{headers: [{name: version, value: two}, {name: color, value: orange}]}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{headers: [{name: color, value: blue}]}, {headers: [{name: color, value: green}]}], backendRefs: [{name: three, port: 80}]}",
            expected: "
                GET / version=one => one
                GET / VERSION=two => two
                GET / version=two color=orange => one
                GET / color=blue => three
                GET / color=green => three
                GET / color=red => 404
                GET / version=Two => 404
                GET / => 404",
        }],
    },
    Case {
        name: "paths count more than headers",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {value: /}}, {headers: [{name: version, value: one}]}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{path: {value: /v2}}, {headers: [{name: version, value: two}]}], backendRefs: [{name: two, port: 80}]}",
            expected: "
                GET / => one
                GET /example => one
                GET / version=one => one
                GET /v2 => two
                GET /v2/example => two
                GET / version=two => two
                GET /v2/ => two
                GET /v2example => one
                GET /foo/v2/example => one",
        }],
    },
    Case {
        name: "routes for the same host are one table",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: a}
                spec:
                  hostnames: [example.com, example.net]
                  rules: [{matches: [{path: {value: /}}, {headers: [{name: version, value: one}]}], backendRefs: [{name: one, port: 80}]}]
                ---
                kind: HTTPRoute
                metadata: {name: b}
                spec:
                  hostnames: [example.com]
                  rules: [{matches: [{path: {value: /v2}}, {headers: [{name: version, value: two}]}], backendRefs: [{name: two, port: 80}]}]",
            expected: "
                GET example.com/ => one
                GET example.com/ version=one => one
                GET example.net/v2 => one
                GET example.com/v2/example => two
                GET example.com/ version=two => two",
        }],
    },
    Case {
        name: "the longest path counts, wherever it stands",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {value: /match}}], backendRefs: [{name: three, port: 80}]}
                  - {matches: [{path: {value: /match/prefix}}], backendRefs: [{name: two, port: 80}]}
                  - {matches: [{path: {type: Exact, value: /match/exact}}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{path: {value: /match/exact/one}}], backendRefs: [{name: two, port: 80}]}",
            expected: "
                GET /match/exact => one
                GET /match/exact/one => two
                GET /match/exact/other => three
                GET /match/prefix/any => two
                GET /match => three",
        }],
    },
    Case {
        name: "routes with a host come before those without",
        steps: &[Step {
            objects: "
                {kind: HTTPRoute, metadata: {name: a}, spec: {rules: [{matches: [{path: {value: /p}}], backendRefs: [{name: one, port: 80}]}]}}
                ---
                {kind: HTTPRoute, metadata: {name: b}, spec: {hostnames: [test.com], rules: [{matches: [{path: {value: /p}}], backendRefs: [{name: two, port: 80}]}]}}",
            expected: "
                GET test.com/p => two
                GET /p => one",
        }],
    },
    Case {
        name: "the route's own host decides, and the rest goes to wider ones",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP, hostname: abc.example.com}]}
                ---
                kind: HTTPRoute
                metadata: {name: old, creationTimestamp: '2026-01-01T00:00:00Z'}
                spec: {hostnames: ['*.example.com'], rules: [{matches: [{path: {value: /path/prefix}}], backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: new, creationTimestamp: '2026-01-02T00:00:00Z'}
                spec:
                  hostnames: [abc.example.com]
                  rules: [{matches: [{path: {value: /path}, headers: [{name: a, value: a}]}], backendRefs: [{name: two, port: 80}]}]",
            expected: "
                GET abc.example.com/path/prefix/longer a=a => two
                GET abc.example.com/path/prefix/longer => one",
        }],
    },
    Case {
        name: "methods are matched, and count more than headers",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{method: POST}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{method: GET}], backendRefs: [{name: two, port: 80}]}
                  - {matches: [{path: {value: /path}, method: PATCH}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{headers: [{name: version, value: four}]}], backendRefs: [{name: three, port: 80}]}",
            expected: "
                POST / => one
                GET / => two
                HEAD / => 404
                PATCH /path => one
                PATCH / => 404
                POST / version=four => one
                PUT / version=four => three",
        }],
    },
    Case {
        name: "query parameters are matched, and more count more",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{queryParams: [{name: animal, value: whale}]}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{queryParams: [{name: animal, value: dolphin}]}], backendRefs: [{name: two, port: 80}]}
                  - {matches: [{queryParams: [{name: animal, value: dolphin}, {name: color, value: blue}]}], backendRefs: [{name: three, port: 80}]}
                  - {matches: [{path: {value: /path1}, queryParams: [{name: animal, value: whale}]}], backendRefs: [{name: two, port: 80}]}",
            expected: "
                GET /?animal=whale => one
                GET /?animal=dolphin => two
                GET /?animal=dolphin&color=blue => three
                GET /?ANIMAL=Whale => 404
                GET /?animal=dog => 404
                GET /path1?animal=whale => two
                GET / => 404",
        }],
    },
];
