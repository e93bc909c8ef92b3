//! References to Secrets and Services of other namespaces.

use super::{Case, Step};

const TLS_GATEWAY: &str = "
    kind: Gateway
    metadata: {name: gw}
    spec: {listeners: [{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls, namespace: apps}]}}]}";
const ROUTE: &str = "
    kind: HTTPRoute
    metadata: {name: r}
    spec: {rules: [{backendRefs: [{name: app, namespace: apps, port: 80}]}]}";

pub const CASES: &[Case] = &[
    Case {
        name: "a Secret of another namespace needs a grant",
        steps: &[
            Step {
                objects: TLS_GATEWAY,
                expected: "Gateway gw listener https ResolvedRefs=False/RefNotPermitted Programmed=False",
            },
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: all, namespace: apps}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: infra}], to: [{group: '', kind: Secret}]}",
                expected: "Gateway gw listener https ResolvedRefs=True Programmed=True",
            },
        ],
    },
    Case {
        name: "grants for Secrets can name one",
        steps: &[
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: one, namespace: apps}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: infra}], to: [{group: '', kind: Secret, name: tls}]}",
                expected: "",
            },
            Step { objects: TLS_GATEWAY, expected: "Gateway gw listener https ResolvedRefs=True Programmed=True" },
        ],
    },
    Case {
        name: "grants for other Secrets do not count",
        steps: &[
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: wrong, namespace: infra}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: infra}], to: [{group: '', kind: Secret}]}
                    ---
                    kind: ReferenceGrant
                    metadata: {name: wrong, namespace: apps}
                    spec:
                      from:
                      - {group: gateway.networking.k8s.io, kind: Gateway, namespace: apps}
                      - {group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}
                      to: [{group: '', kind: Secret, name: tls}]
                    ---
                    kind: ReferenceGrant
                    metadata: {name: other, namespace: apps}
                    spec:
                      from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: infra}]
                      to: [{group: '', kind: Secret, name: other}, {group: '', kind: Service}, {group: x, kind: Secret}]",
                expected: "",
            },
            Step { objects: TLS_GATEWAY, expected: "Gateway gw listener https ResolvedRefs=False/RefNotPermitted" },
        ],
    },
    Case {
        name: "a Service of another namespace needs a grant",
        steps: &[
            Step {
                objects: ROUTE,
                expected: "
                    HTTPRoute r Accepted=True ResolvedRefs=False/RefNotPermitted
                    GET / => 500",
            },
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: g, namespace: apps}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}], to: [{group: '', kind: Service, name: app}]}",
                expected: "
                    HTTPRoute r Accepted=True ResolvedRefs=True
                    GET / => app",
            },
        ],
    },
    Case {
        name: "grants for Services lead to them",
        steps: &[
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: g, namespace: apps}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}], to: [{group: '', kind: Service}]}",
                expected: "",
            },
            Step { objects: ROUTE, expected: "GET / => app" },
        ],
    },
    Case {
        name: "grants for other Services do not count",
        steps: &[
            Step {
                objects: "
                    kind: ReferenceGrant
                    metadata: {name: wrong, namespace: apps}
                    spec:
                      from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}]
                      to: [{group: '', kind: Service, name: other}]
                    ---
                    kind: ReferenceGrant
                    metadata: {name: wrong, namespace: infra}
                    spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}], to: [{group: '', kind: Service}]}",
                expected: "",
            },
            Step {
                objects: ROUTE,
                expected: "
                    HTTPRoute r ResolvedRefs=False/RefNotPermitted
                    GET / => 500",
            },
        ],
    },
    Case {
        name: "a forbidden reference spoils only its own rule",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{path: {value: /bad}}], backendRefs: [{name: app, namespace: apps, port: 80}]}
                  - {matches: [{path: {value: /good}}], backendRefs: [{name: one, port: 80}]}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=False/RefNotPermitted
                GET /bad => 500
                GET /good => one",
        }],
    },
    Case {
        name: "backends of unknown kinds are refused",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{group: x.example, kind: Odd, name: one, port: 80}]}]}
                ---
                {kind: Service, metadata: {name: away}, spec: {type: ExternalName, externalName: away.example, ports: [{port: 80}]}}
                ---
                kind: HTTPRoute
                metadata: {name: away}
                spec: {hostnames: [away.example], rules: [{backendRefs: [{name: away, port: 80}]}]}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=False/InvalidKind
                HTTPRoute away Accepted=True ResolvedRefs=False/InvalidKind
                GET / => 500
                GET away.example/ => 500",
        }],
    },
    Case {
        name: "missing backends are refused",
        steps: &[Step {
            objects: "
                kind: HTTPRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: missing, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: port}
                spec: {hostnames: [port.example], rules: [{backendRefs: [{name: one, port: 81}]}]}",
            expected: "
                HTTPRoute r Accepted=True ResolvedRefs=False/BackendNotFound
                HTTPRoute port ResolvedRefs=False/BackendNotFound
                GET / => 500
                GET port.example/ => 500",
        }],
    },
];
