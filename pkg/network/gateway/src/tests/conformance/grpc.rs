//! GRPCRoutes.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "gRPC methods lead to their backends",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{method: {service: echo.Echo, method: One}}], backendRefs: [{name: grpc-one, port: 80}]}
                  - {matches: [{method: {service: echo.Echo, method: Two}}], backendRefs: [{name: grpc-two, port: 80}]}
                  - {matches: [{method: {service: other.Echo}}], backendRefs: [{name: grpc-one, port: 80}]}
                  - {matches: [{method: {method: Any}}], backendRefs: [{name: grpc-two, port: 80}]}",
            expected: "
                GRPCRoute r Accepted=True ResolvedRefs=True
                GRPC /echo.Echo/One => grpc-one
                GRPC /echo.Echo/Two => grpc-two
                GRPC /other.Echo/Any => grpc-one
                GRPC /x.X/Any => grpc-two
                GRPC /echo.Echo/Three => 200 <grpc-status=12",
        }],
    },
    Case {
        name: "gRPC headers are compared exactly",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r}
                spec:
                  rules:
                  - {matches: [{headers: [{name: version, value: one}]}], backendRefs: [{name: grpc-one, port: 80}]}
                  - {matches: [{headers: [{name: version, value: two}, {name: color, value: blue}]}], backendRefs: [{name: grpc-two, port: 80}]}",
            expected: "
                GRPC /echo.Echo/One version=one => grpc-one
                GRPC /echo.Echo/One version=two color=blue => grpc-two
                GRPC /echo.Echo/One version=two => 200 <grpc-status=12",
        }],
    },
    Case {
        name: "gRPC listeners on one port have routes of their own",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  listeners:
                  - {name: a, port: 80, protocol: HTTP, hostname: bar.com}
                  - {name: b, port: 80, protocol: HTTP, hostname: '*.bar.com'}
                ---
                kind: GRPCRoute
                metadata: {name: one}
                spec: {parentRefs: [{name: gw, sectionName: a}], rules: [{backendRefs: [{name: grpc-one, port: 80}]}]}
                ---
                kind: GRPCRoute
                metadata: {name: two}
                spec: {parentRefs: [{name: gw, sectionName: b}], rules: [{backendRefs: [{name: grpc-two, port: 80}]}]}",
            expected: "
                GRPC bar.com/echo.Echo/One => grpc-one
                GRPC foo.bar.com/echo.Echo/One => grpc-two
                GRPC foo.com/echo.Echo/One => 200 <grpc-status=12",
        }],
    },
    Case {
        name: "gRPC requests are shared by weight",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: grpc-one, port: 80, weight: 70}, {name: grpc-two, port: 80, weight: 30}]}]}",
            expected: "100 GRPC /echo.Echo/One => grpc-one=70 grpc-two=30",
        }],
    },
    Case {
        name: "gRPC backends without any weight are unavailable",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r}
                spec: {rules: [{backendRefs: [{name: grpc-one, port: 80, weight: 0}]}]}",
            expected: "GRPC /echo.Echo/One => 200 <grpc-status=14",
        }],
    },
    Case {
        name: "gRPC headers are changed and requests copied",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r}
                spec:
                  rules:
                  - filters:
                    - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-set, value: a}]}}
                    - {type: RequestMirror, requestMirror: {backendRef: {name: grpc-two, port: 80}}}
                    backendRefs: [{name: grpc-one, port: 80}]",
            expected: "
                GRPC /echo.Echo/One => grpc-one x-set=a
                received grpc-two=1",
        }],
    },
    Case {
        name: "gRPC needs no protocol in the Service",
        steps: &[Step {
            objects: "
                {kind: Service, metadata: {name: plain}, spec: {ports: [{port: 80}]}}
                ---
                kind: EndpointSlice
                metadata: {name: plain, labels: {kubernetes.io/service-name: plain}}
                endpoints: [{addresses: [127.0.0.1]}]
                ports: [{port: SERVER grpc-one}]
                ---
                {kind: GRPCRoute, metadata: {name: r}, spec: {rules: [{name: named, backendRefs: [{name: plain, port: 80}]}]}}",
            expected: "GRPC /echo.Echo/One => grpc-one",
        }],
    },
    Case {
        name: "a host belongs to one kind of route, the older",
        steps: &[Step {
            objects: "
                kind: GRPCRoute
                metadata: {name: r, creationTimestamp: '2026-01-02T00:00:00Z'}
                spec: {hostnames: [a.example], rules: [{backendRefs: [{name: grpc-one, port: 80}]}]}
                ---
                kind: HTTPRoute
                metadata: {name: r, creationTimestamp: '2026-01-01T00:00:00Z'}
                spec: {hostnames: ['*.example'], rules: [{backendRefs: [{name: one, port: 80}]}]}",
            expected: "
                HTTPRoute r Accepted=True
                GRPCRoute r Accepted=False/Conflicted",
        }],
    },
];
