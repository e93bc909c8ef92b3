//! Gateways with addresses of their own. Each case gives them as the controller for load balancers would.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "Gateways with addresses of their own have routes of their own",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: first}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                status: {addresses: [{type: IPAddress, value: 127.0.0.2}]}
                ---
                kind: Gateway
                metadata: {name: second}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                status: {addresses: [{type: IPAddress, value: 127.0.0.3}]}
                ---
                kind: HTTPRoute
                metadata: {name: both}
                spec:
                  parentRefs: [{name: first}, {name: second}]
                  rules: [{matches: [{path: {type: PathPrefix, value: /both}}], backendRefs: [{name: one, port: 80}]}]
                ---
                kind: HTTPRoute
                metadata: {name: of-first}
                spec: {parentRefs: [{name: first}], rules: [{backendRefs: [{name: two, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: of-second}
                spec: {parentRefs: [{name: second}], rules: [{backendRefs: [{name: three, port: 80}]}]}",
            expected: "
                Gateway first Accepted=True Programmed=True address=127.0.0.2
                Gateway second Accepted=True Programmed=True address=127.0.0.3
                HTTPRoute both at first Accepted=True
                HTTPRoute both at second Accepted=True
                GET /both at=127.0.0.2 => one
                GET /both at=127.0.0.3 => one
                GET / at=127.0.0.2 => two
                GET / at=127.0.0.3 => three
                closed 80",
        }],
    },
    Case {
        name: "gRPC routes belong to one of several Gateways",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: first}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                status: {addresses: [{type: IPAddress, value: 127.0.0.2}]}
                ---
                kind: Gateway
                metadata: {name: second}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                status: {addresses: [{type: IPAddress, value: 127.0.0.3}]}
                ---
                kind: GRPCRoute
                metadata: {name: both}
                spec:
                  parentRefs: [{name: first}, {name: second}]
                  rules: [{matches: [{method: {service: echo.Echo, method: One}}], backendRefs: [{name: grpc-one, port: 80}]}]
                ---
                kind: GRPCRoute
                metadata: {name: of-first}
                spec:
                  parentRefs: [{name: first}]
                  rules: [{matches: [{method: {service: echo.Echo, method: Two}}], backendRefs: [{name: grpc-two, port: 80}]}]
                ---
                kind: GRPCRoute
                metadata: {name: of-second}
                spec:
                  parentRefs: [{name: second}]
                  rules: [{matches: [{method: {service: echo.Echo, method: Two}}], backendRefs: [{name: grpc-one, port: 80}]}]",
            expected: "
                GRPC /echo.Echo/One at=127.0.0.2 => grpc-one
                GRPC /echo.Echo/One at=127.0.0.3 => grpc-one
                GRPC /echo.Echo/Two at=127.0.0.2 => grpc-two
                GRPC /echo.Echo/Two at=127.0.0.3 => grpc-one",
        }],
    },
    Case {
        name: "a Gateway without an address waits for one",
        steps: &[
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                    ---
                    {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}",
                expected: "
                    Gateway gw Accepted=True Programmed=False/AddressNotAssigned
                    closed 80",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{value: 127.0.0.3}], listeners: [{name: http, port: 80, protocol: HTTP}]}
                    status: {addresses: [{type: IPAddress, value: 127.0.0.2}]}",
                expected: "Gateway gw Accepted=True Programmed=False/AddressNotUsable",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}",
                expected: "
                    Gateway gw Accepted=True Programmed=True address=127.0.0.2
                    GET / at=127.0.0.2 => one",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{value: 192.0.2.1}], listeners: [{name: http, port: 80, protocol: HTTP}]}
                    status: {addresses: [{type: IPAddress, value: 192.0.2.1}]}",
                expected: "
                    Gateway gw Accepted=True Programmed=True address=192.0.2.1
                    GET / => 404",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{value: 127.0.0.1}], listeners: [{name: http, port: 80, protocol: HTTP}]}
                    status: {addresses: [{type: IPAddress, value: 127.0.0.1}]}
                    ---
                    {kind: Node, metadata: {name: second}, status: {addresses: [{type: InternalIP, address: 127.0.0.1}]}}",
                expected: "GET / => one",
            },
        ],
    },
    Case {
        name: "ports of own addresses are not shared",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: https, port: 80, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}
                status: {addresses: [{type: IPAddress, value: 127.0.0.2}]}
                ---
                {kind: HTTPRoute, metadata: {name: r}, spec: {rules: [{backendRefs: [{name: one, port: 80}]}]}}
                ---
                {kind: Ingress, metadata: {name: i}, spec: {defaultBackend: {service: {name: two, port: {number: 80}}}}}",
            expected: "
                Gateway gw listener https Accepted=True Programmed=True
                GET https://web.example:80/ at=127.0.0.2 => one
                GET / => two",
        }],
    },
];
