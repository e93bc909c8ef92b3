//! GatewayClasses and Gateways as a whole.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "own classes are accepted, also after a change",
        steps: &[
            Step {
                objects: "
                    {kind: GatewayClass, metadata: {name: second}, spec: {controllerName: coracle.dev/gateway-controller}}
                    ---
                    {kind: GatewayClass, metadata: {name: foreign}, spec: {controllerName: example.com/other}}",
                expected: "
                    GatewayClass coracle Accepted=True
                    GatewayClass second Accepted=True SupportedVersion=True
                    GatewayClass foreign Accepted=none",
            },
            Step {
                objects: "
                    kind: GatewayClass
                    metadata: {name: second}
                    spec: {controllerName: coracle.dev/gateway-controller, description: changed}",
                expected: "GatewayClass second Accepted=True SupportedVersion=True",
            },
            Step {
                objects: "
                    kind: GatewayClass
                    metadata: {name: second}
                    spec: {controllerName: coracle.dev/gateway-controller, parametersRef: {group: x, kind: X, name: x}}",
                expected: "GatewayClass second Accepted=False/InvalidParameters",
            },
        ],
    },
    Case {
        name: "classes tell whether the definitions have a supported version",
        steps: &[
            Step {
                objects: "
                    kind: CustomResourceDefinition
                    metadata:
                      name: gatewayclasses.gateway.networking.k8s.io
                      annotations: {gateway.networking.k8s.io/bundle-version: v0.0.0}
                    spec: {versions: [{name: v1, served: true}]}",
                expected: "GatewayClass coracle Accepted=True SupportedVersion=False/UnsupportedVersion",
            },
            Step {
                objects: "
                    kind: CustomResourceDefinition
                    metadata:
                      name: gatewayclasses.gateway.networking.k8s.io
                      annotations: {gateway.networking.k8s.io/bundle-version: v1.6.1}
                    spec: {versions: [{name: v1, served: true}]}",
                expected: "GatewayClass coracle SupportedVersion=True",
            },
        ],
    },
    Case {
        name: "parameters of a Gateway are refused",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec:
                  infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: missing}}
                  listeners: [{name: http, port: 80, protocol: HTTP}]",
            expected: "Gateway gw Accepted=False/InvalidParameters Programmed=False/Invalid",
        }],
    },
    Case {
        name: "conditions follow the generation of a Gateway",
        steps: &[
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}",
                expected: "
                    Gateway gw Accepted=True Programmed=True address=192.0.2.1
                    Gateway gw listener http Accepted=True Programmed=True ResolvedRefs=True Conflicted=False",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec:
                      listeners:
                      - {name: http, port: 80, protocol: HTTP}
                      - {name: alternate, port: 80, protocol: HTTP, hostname: foo.example}",
                expected: "
                    Gateway gw Accepted=True Programmed=True
                    Gateway gw listener http Accepted=True Programmed=True
                    Gateway gw listener alternate Accepted=True Programmed=True",
            },
        ],
    },
    Case {
        name: "conditions of others stay",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}
                status:
                  conditions: [{type: Example, status: 'True', reason: Foreign, lastTransitionTime: '2026-01-01T00:00:00Z'}]
                  listeners:
                  - name: http
                    supportedKinds: []
                    attachedRoutes: 0
                    conditions: [{type: Example, status: 'True', reason: Foreign}, {type: Ready, status: 'True', reason: Foreign}]",
            expected: "
                Gateway gw Accepted=True Example=True/Foreign
                Gateway gw listener http Accepted=True Example=True/Foreign Ready=True/Foreign",
        }],
    },
    Case {
        name: "the longest names work",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}
                spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}",
            expected: "Gateway aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa Accepted=True Programmed=True",
        }],
    },
    Case {
        name: "an address without a value is assigned",
        steps: &[Step {
            objects: "
                kind: Gateway
                metadata: {name: gw}
                spec: {addresses: [{type: IPAddress}], listeners: [{name: http, port: 80, protocol: HTTP}]}",
            expected: "Gateway gw Accepted=True Programmed=True address=192.0.2.1",
        }],
    },
    Case {
        name: "addresses must be those of a node",
        steps: &[
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{type: x.example/pool, value: a}], listeners: [{name: http, port: 80, protocol: HTTP}]}",
                expected: "Gateway gw Accepted=False/UnsupportedAddress",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{value: 192.0.2.9}], listeners: [{name: http, port: 80, protocol: HTTP}]}",
                expected: "Gateway gw Accepted=True Programmed=False/AddressNotUsable",
            },
            Step {
                objects: "
                    kind: Gateway
                    metadata: {name: gw}
                    spec: {addresses: [{value: 192.0.2.1}], listeners: [{name: http, port: 80, protocol: HTTP}]}",
                expected: "Gateway gw Accepted=True Programmed=True address=192.0.2.1",
            },
        ],
    },
];
