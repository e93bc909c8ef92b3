//! Where routes attach, and how requests are shared.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "a route leads to its Service",
        steps: &[Step {
            objects: "{kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=True
                GET / => one",
        }],
    },
    Case {
        name: "a listener can choose namespaces by label",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: apps}}}}}
                ---
                kind: HTTPRoute
                metadata: {name: r, namespace: apps}
                spec: {rules: [{backendRefs: [{name: app, port: 80}]}]}
                ---
                {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
            expected: "
                HTTPRoute apps/r Accepted=True ResolvedRefs=True
                HTTPRoute r Accepted=False/NotAllowedByListeners
                GET / => app",
        }],
    },
    Case {
        name: "other namespaces are shut out by default",
        steps: &[Step {
            objects: "
                {kind: Gateway, metadata: {name: gw}, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
                ---
                kind: HTTPRoute
                metadata: {name: r, namespace: apps}
                spec: {rules: [{backendRefs: [{name: app, port: 80}]}]}",
            expected: "
                HTTPRoute apps/r Accepted=False/NotAllowedByListeners
                Gateway gw listener http attached=0
                GET / => 404",
        }],
    },
    Case {
        name: "a route must name a listener that exists",
        steps: &[Step {
            objects: "
                {kind: Gateway, metadata: {name: gw}, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec: {parentRefs: [{name: gw, sectionName: other}], rules: [{backendRefs: [{name: one, port: 80}]}]}",
            expected: "
                HTTPRoute r Accepted=False/NoMatchingParent
                GET / => 404",
        }],
    },
    Case {
        name: "a route must name a port that a listener has",
        steps: &[Step {
            objects: "
                {kind: Gateway, metadata: {name: gw}, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec: {parentRefs: [{name: gw, port: 81}], rules: [{backendRefs: [{name: one, port: 80}]}]}",
            expected: "HTTPRoute r Accepted=False/NoMatchingParent",
        }],
    },
    Case {
        name: "a listener's name and port must fit together",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec: {listeners: [{name: a, port: 80, protocol: HTTP}, {name: b, port: 81, protocol: HTTP}]}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec: {parentRefs: [{name: gw, sectionName: a, port: 81}], rules: [{backendRefs: [{name: one, port: 80}]}]}",
            expected: "HTTPRoute r Accepted=False/NoMatchingParent",
        }],
    },
    Case {
        name: "routes choose listeners by port",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: a, port: 80, protocol: HTTP}
                  - {name: b, port: 8080, protocol: HTTP, hostname: foo.example}
                  - {name: c, port: 8080, protocol: HTTP, hostname: bar.example}
                ---
                kind: HTTPRoute
                metadata: {name: one}
                spec: {parentRefs: [{name: gw, port: 80}], rules: [{backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: two}
                spec: {parentRefs: [{name: gw, port: 8080}], rules: [{backendRefs: [{name: two, port: 80}]}]}",
            expected: "
                HTTPRoute two Accepted=True
                GET / => one
                GET foo.example:8080/ => two
                GET bar.example:8080/ => two
                GET other.example:8080/ => 404",
        }],
    },
    Case {
        name: "conditions follow the generation of a route",
        steps: &[
            Step {
                objects: "{kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
                expected: "HTTPRoute r Accepted=True ResolvedRefs=True",
            },
            Step {
                objects: "{kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: two, port: 80}]}]}}",
                expected: "
                    HTTPRoute r Accepted=True ResolvedRefs=True
                    GET / => two",
            },
        ],
    },
    Case {
        name: "parents of other controllers stay in the status",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}
                status:
                  parents:
                  - parentRef: {name: foreign}
                    controllerName: example.com/other
                    conditions: [{type: Accepted, status: 'True', reason: Foreign}]
                  - parentRef: {name: former}
                    controllerName: coracle.dev/gateway-controller
                    conditions: [{type: Accepted, status: 'True', reason: Foreign}]",
            expected: "
                HTTPRoute r at gw Accepted=True
                HTTPRoute r at foreign Accepted=True/Foreign
                HTTPRoute r at former Accepted=none",
        }],
    },
    Case {
        name: "listeners and routes meet at common hosts",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: a, port: 80, protocol: HTTP, hostname: very.specific.com}
                  - {name: b, port: 80, protocol: HTTP, hostname: '*.wildcard.io'}
                ---
                kind: HTTPRoute
                metadata: {name: exact}
                spec:
                  hostnames: [non.matching.com, '*.other.io', very.specific.com]
                  rules: [{matches: [{path: {value: /s1}}], backendRefs: [{name: one, port: 80}]}]
                ---
                kind: HTTPRoute
                metadata: {name: in-wildcard}
                spec:
                  hostnames: [non.matching.com, wildcard.io, foo.wildcard.io, foo.bar.wildcard.io]
                  rules: [{matches: [{path: {value: /s2}}], backendRefs: [{name: two, port: 80}]}]
                ---
                kind: HTTPRoute
                metadata: {name: wildcard}
                spec: {hostnames: ['*.specific.com'], rules: [{matches: [{path: {value: /s3}}], backendRefs: [{name: three, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: none}
                spec: {hostnames: [specific.but.wrong.com, wildcard.io], rules: [{matches: [{path: {value: /s5}}], backendRefs: [{name: one, port: 80}]}]}",
            expected: "
                HTTPRoute wildcard Accepted=True
                HTTPRoute none Accepted=False/NoMatchingListenerHostname
                GET very.specific.com/s1 => one
                GET non.matching.com/s1 => 404
                GET foo.wildcard.io/s1 => 404
                GET foo.wildcard.io/s2 => two
                GET foo.bar.wildcard.io/s2 => two
                GET wildcard.io/s2 => 404
                GET very.specific.com/s3 => three
                GET foo.specific.com/s3 => 404
                GET specific.but.wrong.com/s5 => 404",
        }],
    },
    Case {
        name: "listeners on one port have routes of their own",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: a, port: 80, protocol: HTTP, hostname: bar.com}
                  - {name: b, port: 80, protocol: HTTP, hostname: '*.bar.com'}
                  - {name: c, port: 80, protocol: HTTP, hostname: '*.foo.com'}
                ---
                kind: HTTPRoute
                metadata: {name: one}
                spec: {parentRefs: [{name: gw, sectionName: a}], rules: [{backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: two}
                spec: {parentRefs: [{name: gw, sectionName: b}], rules: [{backendRefs: [{name: two, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: three}
                spec: {parentRefs: [{name: gw, sectionName: c}], rules: [{backendRefs: [{name: three, port: 80}]}]}",
            expected: "
                HTTPRoute three Accepted=True
                GET bar.com/ => one
                GET foo.bar.com/ => two
                GET a.b.bar.com/ => two
                GET boo.foo.com/ => three
                GET foo.com/ => 404
                GET no.matching.host/ => 404",
        }],
    },
    Case {
        name: "HTTPS listeners serve their hosts",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: all, port: 443, protocol: HTTPS, tls: {mode: Terminate, certificateRefs: [{name: tls}]}}
                  - {name: second, port: 443, protocol: HTTPS, hostname: second.example, tls: {certificateRefs: [{name: tls}]}}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec: {parentRefs: [{name: gw, sectionName: all}], hostnames: [first.example], rules: [{backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: s}
                spec: {parentRefs: [{name: gw, sectionName: second}], rules: [{backendRefs: [{name: two, port: 80}]}]}",
            expected: "
                HTTPRoute s Accepted=True
                GET https://first.example/ => one x-forwarded-proto=https
                GET https://second.example/ => two
                GET https://unknown.example/ => 404",
        }],
    },
    Case {
        name: "a connection for one listener is not for others",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: all, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}
                  - {name: second, port: 443, protocol: HTTPS, hostname: second.example, tls: {certificateRefs: [{name: tls}]}}
                  - {name: wide, port: 443, protocol: HTTPS, hostname: '*.wide.example', tls: {certificateRefs: [{name: tls}]}}
                ---
                {kind: HTTPRoute, metadata: {name: r}, spec: {hostnames: [first.example, second.example, '*.wide.example'], rules: [{backendRefs: [{name: one, port: 80}]}]}}",
            expected: "
                GET https://first.example/ sni=first.example => one
                GET https://first.example/ sni=unknown.example => one
                GET https://unknown.example/ sni=first.example => 404
                GET https://second.example/ sni=first.example => 421
                GET https://first.example/ sni=second.example => 421
                GET https://a.wide.example/ sni=b.wide.example => one
                GET https://second.example/ sni=b.wide.example => 421",
        }],
    },
    Case {
        name: "requests are shared by weight",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: one, port: 80, weight: 70}, {name: two, port: 80, weight: 30}, {name: three, port: 80, weight: 0}]}]}",
            expected: "100 GET / => one=70 two=30",
        }],
    },
    Case {
        name: "invalid backends keep their share",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: one, port: 80, weight: 1}, {name: missing, port: 80, weight: 1}]}]}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=False/BackendNotFound
                100 GET / => one=50 500=50",
        }],
    },
    Case {
        name: "without any weight there is no backend",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: one, port: 80, weight: 0}, {name: two, port: 80, weight: 0}]}]}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=True
                GET / => 500",
        }],
    },
    Case {
        name: "rules without backends answer with an error",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {value: /forward}}], backendRefs: [{name: one, port: 80}]}
                  - {matches: [{path: {value: /omitted}}]}
                  - {matches: [{path: {value: /empty}}], backendRefs: []}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=True
                GET /forward => one
                GET /omitted => 500
                GET /empty => 500",
        }],
    },
    Case {
        name: "Services of all types are backends",
        steps: &[Step {
            objects: "
                {kind: Service, metadata: {name: headless}, spec: {clusterIP: None, ports: [{port: 80}]}}
                ---
                {kind: Service, metadata: {name: empty}, spec: {ports: [{port: 80}]}}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {value: /headless}}], backendRefs: [{name: headless, port: 80}]}
                  - {matches: [{path: {value: /empty}}], backendRefs: [{name: empty, port: 80}]}
                ---
                kind: EndpointSlice
                metadata: {name: manual, labels: {kubernetes.io/service-name: headless}}
                endpoints: [{addresses: [127.0.0.1]}]
                ports: [{port: SERVER one}]",
            expected: "
                GET /headless => one
                GET /empty => 503",
        }],
    },
    Case {
        name: "Gateways share the nodes, and the oldest route counts",
        steps: &[Step {
            objects: "
                {kind: Gateway, metadata: {name: gw}, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
                ---
                {kind: Gateway, metadata: {name: second}, spec: {listeners: [{name: http, port: 80, protocol: HTTP, hostname: b}]}}
                ---
                {kind: Gateway, metadata: {name: tls, creationTimestamp: '2026-01-01T00:00:00Z'}, spec: {listeners: [{name: x, port: 80, hostname: c, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]}}
                ---
                kind: HTTPRoute
                metadata: {name: shared, creationTimestamp: '2026-01-01T00:00:00Z'}
                spec: {parentRefs: [{name: gw}, {name: second}], rules: [{matches: [{path: {value: /shared}}], backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: new, creationTimestamp: '2026-01-03T00:00:00Z'}
                spec: {parentRefs: [{name: gw}, {name: second}], rules: [{backendRefs: [{name: two, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: old, creationTimestamp: '2026-01-02T00:00:00Z'}
                spec: {parentRefs: [{name: second}], rules: [{backendRefs: [{name: three, port: 80}]}]}",
            expected: "
                HTTPRoute shared at gw Accepted=True
                HTTPRoute shared at second Accepted=True
                Gateway tls listener x Accepted=False/PortUnavailable
                GET /shared => one
                GET b/shared => one
                GET / => two
                GET b/ => three",
        }],
    },
    Case {
        name: "Ingresses and Gateways share a port by host",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: i}
                spec:
                  defaultBackend: {service: {name: three, port: {number: 80}}}
                  rules: [{host: a.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]
                ---
                {kind: HTTPRoute, metadata: {name: all}, spec: {rules: [{matches: [{path: {value: /new}}], backendRefs: [{name: two, port: 80}]}]}}
                ---
                {kind: HTTPRoute, metadata: {name: a}, spec: {hostnames: [a.example], rules: [{matches: [{path: {value: /a}}], backendRefs: [{name: two, port: 80}]}]}}",
            expected: "
                GET a.example/a => two
                GET a.example/new => one
                GET b.example/new => two
                GET b.example/ => three",
        }],
    },
];
