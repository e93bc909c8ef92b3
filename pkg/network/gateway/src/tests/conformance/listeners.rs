//! Listeners: protocols, kinds, certificates, changes.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "unknown protocols are refused, listener by listener",
        steps: &[Step {
            objects: "
                {kind: Gateway, metadata: {name: none}, spec: {listeners: [{name: odd, port: 81, protocol: x.example/odd}]}}
                ---
                kind: Gateway
                metadata: {name: some}
                spec:
                  listeners:
                  - {name: http, port: 80, protocol: HTTP}
                  - {name: odd, port: 81, protocol: x.example/odd}",
            expected: "
                Gateway none Accepted=False/ListenersNotValid Programmed=False
                Gateway none listener odd Accepted=False/UnsupportedProtocol Programmed=False kinds= attached=0
                Gateway some Accepted=True/ListenersNotValid Programmed=True
                Gateway some listener http Accepted=True/Accepted kinds=HTTPRoute,GRPCRoute
                Gateway some listener odd Accepted=False/UnsupportedProtocol kinds=",
        }],
    },
    Case {
        name: "unknown kinds of routes are named",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: none}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: OddRoute}]}}]}
                ---
                kind: Gateway
                metadata: {name: some}
                spec:
                  listeners:
                  - {name: http, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: OddRoute}, {kind: HTTPRoute}]}}",
            expected: "
                Gateway none listener http ResolvedRefs=False/InvalidRouteKinds kinds=
                Gateway some listener http ResolvedRefs=False/InvalidRouteKinds kinds=HTTPRoute",
        }],
    },
    Case {
        name: "listeners without a usable certificate serve nothing",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: http, port: 80, protocol: HTTP}
                  - {name: missing, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: missing}]}}
                  - {name: group, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{group: x.example, name: tls}]}}
                  - {name: kind, port: 8444, protocol: HTTPS, tls: {certificateRefs: [{kind: ConfigMap, name: tls}]}}
                  - {name: broken, port: 8445, protocol: HTTPS, tls: {certificateRefs: [{name: broken}]}}
                ---
                {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
            expected: "
                HTTPRoute r Accepted=True
                GET / => one
                Gateway gw listener missing ResolvedRefs=False/InvalidCertificateRef Programmed=False attached=1
                Gateway gw listener group ResolvedRefs=False/InvalidCertificateRef
                Gateway gw listener kind ResolvedRefs=False/InvalidCertificateRef
                Gateway gw listener broken ResolvedRefs=False/InvalidCertificateRef
                closed 443
                closed 8443",
        }],
    },
    Case {
        name: "listeners come and go",
        steps: &[
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]}
                    ---
                    {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
                expected: "
                    Gateway gw listener https Programmed=True attached=1
                    GET https://web.example/ => one
                    closed 80",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec:
                      listeners:
                      - {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}
                      - {name: http, port: 80, protocol: HTTP}",
                expected: "
                    Gateway gw listener https Programmed=True attached=1
                    Gateway gw listener http Programmed=True attached=1
                    GET / => one
                    GET https://web.example/ => one",
            },
            Step {
                objects: "{kind: Gateway, metadata: {name: gw}, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}",
                expected: "
                    Gateway gw listener http Programmed=True attached=1
                    Gateway gw listener https Programmed=none
                    GET / => one
                    closed 443",
            },
        ],
    },
    Case {
        name: "listeners with common hosts and TLS are marked",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: foo, port: 443, protocol: HTTPS, hostname: foo.example, tls: {certificateRefs: [{name: tls}]}}
                  - {name: all, port: 443, protocol: HTTPS, hostname: '*.example', tls: {certificateRefs: [{name: tls}]}}
                  - {name: apart, port: 443, protocol: HTTPS, hostname: foo.test, tls: {certificateRefs: [{name: tls}]}}
                  - {name: other-port, port: 8443, protocol: HTTPS, hostname: foo.example, tls: {certificateRefs: [{name: tls}]}}",
            expected: "
                Gateway gw listener foo Accepted=True OverlappingTLSConfig=True/OverlappingHostnames
                Gateway gw listener all Accepted=True OverlappingTLSConfig=True/OverlappingHostnames
                Gateway gw listener apart Accepted=True OverlappingTLSConfig=none
                Gateway gw listener other-port Accepted=True OverlappingTLSConfig=none",
        }],
    },
    Case {
        name: "a new host of a listener lets routes in",
        steps: &[
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: http, port: 80, protocol: HTTP, hostname: old.example}]}
                    ---
                    kind: HTTPRoute
                    metadata: {name: r}
                    spec: {hostnames: [new.example], rules: [{backendRefs: [{name: one, port: 80}]}]}",
                expected: "HTTPRoute r Accepted=False/NoMatchingListenerHostname",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: http, port: 80, protocol: HTTP, hostname: new.example}]}",
                expected: "
                    HTTPRoute r Accepted=True
                    GET new.example/ => one",
            },
        ],
    },
    Case {
        name: "listeners count their routes, also those with faults",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - name: http
                    port: 80
                    protocol: HTTP
                    allowedRoutes: {kinds: [{kind: HTTPRoute}], namespaces: {from: Selector, selector: {matchLabels: {team: infra}}}}
                  - {name: https, port: 443, protocol: HTTPS, hostname: tls.example, tls: {certificateRefs: [{name: missing}]}}
                ---
                kind: HTTPRoute
                metadata: {name: a}
                spec: {parentRefs: [{name: gw, sectionName: http}], rules: [{backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: b}
                spec: {parentRefs: [{name: gw, sectionName: http}], rules: [{backendRefs: [{name: two, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: c}
                spec: {parentRefs: [{name: gw, sectionName: https}], rules: [{backendRefs: [{name: missing, port: 80}]}]}",
            expected: "
                Gateway gw listener http Accepted=True ResolvedRefs=True attached=2 kinds=HTTPRoute
                Gateway gw listener https Programmed=False ResolvedRefs=False attached=1
                HTTPRoute c ResolvedRefs=False/BackendNotFound",
        }],
    },
    Case {
        name: "a route can choose one of several ports",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: free, port: 8080, protocol: HTTP}
                  - {name: http, port: 80, protocol: HTTP}
                ---
                kind: HTTPRoute
                metadata: {name: r}
                spec: {parentRefs: [{name: gw, sectionName: http}], rules: [{backendRefs: [{name: one, port: 80}]}]}",
            expected: "
                Gateway gw listener free Accepted=True attached=0
                Gateway gw listener http Accepted=True attached=1
                GET / => one
                GET web.example:8080/ => 404",
        }],
    },
    Case {
        name: "a request belongs to the most precise listener only",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: all, port: 80, protocol: HTTP}
                  - {name: wide, port: 80, protocol: HTTP, hostname: '*.example.com'}
                  - {name: narrow, port: 80, protocol: HTTP, hostname: '*.foo.example.com'}
                  - {name: exact, port: 80, protocol: HTTP, hostname: abc.foo.example.com}
                ---
                kind: HTTPRoute
                metadata: {name: all}
                spec: {parentRefs: [{name: gw, sectionName: all}], rules: [{matches: [{path: {value: /all}}], backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: wide}
                spec: {parentRefs: [{name: gw, sectionName: wide}], rules: [{matches: [{path: {value: /wide}}], backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: narrow}
                spec: {parentRefs: [{name: gw, sectionName: narrow}], rules: [{matches: [{path: {value: /narrow}}], backendRefs: [{name: one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: exact}
                spec: {parentRefs: [{name: gw, sectionName: exact}], rules: [{matches: [{path: {value: /exact}}], backendRefs: [{name: one, port: 80}]}]}",
            expected: "
                HTTPRoute exact Accepted=True
                GET bar.com/all => one
                GET bar.com/wide => 404
                GET bar.example.com/wide => one
                GET bar.example.com/all => 404
                GET bar.foo.example.com/narrow => one
                GET bar.foo.example.com/wide => 404
                GET abc.foo.example.com/exact => one
                GET abc.foo.example.com/narrow => 404",
        }],
    },
    Case {
        name: "listeners with the same port and host are in conflict",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: a, port: 80, protocol: HTTP, hostname: a.example}
                  - {name: b, port: 80, protocol: HTTP, hostname: a.example}
                  - {name: c, port: 8080, protocol: HTTP}
                  - {name: d, port: 8080, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}
                  - {name: e, port: 81, protocol: HTTP}",
            expected: "
                Gateway gw Accepted=True/ListenersNotValid
                Gateway gw listener a Accepted=False Conflicted=True/HostnameConflict Programmed=False
                Gateway gw listener b Accepted=False Conflicted=True/HostnameConflict Programmed=False
                Gateway gw listener c Accepted=False Conflicted=True/ProtocolConflict Programmed=False
                Gateway gw listener d Accepted=False Conflicted=True/ProtocolConflict Programmed=False
                Gateway gw listener e Accepted=True Conflicted=False/NoConflicts Programmed=True",
        }],
    },
    Case {
        name: "ports in use are told, and do no harm",
        steps: &[
            Step {
                objects: "
                    kind: Service
                    metadata: {name: balanced}
                    spec: {type: LoadBalancer, ports: [{port: LISTENER 81}]}
                    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
                    ---
                    kind: Gateway
                    metadata: {name: gw}
                    spec:
                      listeners:
                      - {name: taken, port: 9999, protocol: HTTP}
                      - {name: service, port: 81, protocol: HTTP}
                      - {name: http, port: 80, protocol: HTTP}
                    ---
                    {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
                expected: "
                    Gateway gw Accepted=True/ListenersNotValid Programmed=True
                    Gateway gw listener taken Accepted=False/PortUnavailable Programmed=False attached=1
                    Gateway gw listener service Accepted=False/PortUnavailable Programmed=False
                    Gateway gw listener http Accepted=True Programmed=True
                    GET / => one",
            },
            Step {
                objects: "{kind: Service, metadata: {name: balanced}, spec: {type: ClusterIP, ports: [{port: 80}]}, status: {}}",
                expected: "
                    Gateway gw listener service Accepted=True Programmed=True
                    GET web.example:81/ => one",
            },
        ],
    },
];
