//! The class `traefik`. `test/suites/upstream/k3s-move routes` compares many more requests with Traefik itself.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "Traefik's prefixes are by characters, and its longest rule counts",
        steps: &[Step {
            objects: "
                ingress a traefik Prefix:a/foo one tls n/rewrite-target=/
                ingress exact traefik Exact:a/foo two
                ingress urgent traefik Prefix:b/ two t/router.priority=100
                ingress long traefik Prefix:b/long one
                ingress gone traefik Prefix:a/foo/gone missing
                ingress pattern traefik Specific:c/v[0-9]+$ three t/router.pathMatcher=PathRegexp",
            expected: "
                GET a/foobar => one path=/foobar
                GET a/foo => one
                GET a//foo///x => one path=/foo/x
                GET a/x//../foo => one path=/foo
                GET a/foo//../x => 404
                GET a/foo/gone => one
                GET b/long => two
                GET c/api/v12 => three
                GET c/V1 => 404
                event a AnnotationIgnored",
        }],
    },
    Case {
        name: "each entry point of Traefik has its own routes, and a middleware closes them",
        steps: &[Step {
            objects: "
                ingress web traefik Prefix:a/ one t/router.entrypoints=web t/router.middlewares=infra-redirect@kubernetescrd
                ingress secure traefik Prefix:a/ two t/router.entrypoints=websecure
                ingress tls traefik Prefix:b/ two t/router.tls=true
                ingress listed traefik Prefix:c/ two n/whitelist-source-range=192.0.2.0/24
                ingress solver coracle Specific:a/.well-known/acme-challenge/token three",
            expected: "
                GET a/ => 503
                GET https://a/ => two
                GET a/.well-known/acme-challenge/token => three
                GET b/ => 404
                GET c/ => 403",
        }],
    },
    Case {
        name: "no other port or class leads around a protection of the class traefik",
        steps: &[Step {
            objects: "
                ingress admin traefik Prefix:a/admin one t/router.entrypoints=websecure n/whitelist-source-range=192.0.2.0/24
                ingress open traefik Prefix:a/ one
                ingress pattern nginx Specific:a/api/v[0-9]+/admin one n/use-regex=true n/whitelist-source-range=192.0.2.0/24
                ingress api traefik Prefix:a/api/v1 one
                ingress bucket coracle Prefix:a/bucket two
                ---
                {kind: Ingress, metadata: {name: rest}, spec: {rules: [{host: a}], defaultBackend: {service: {name: one, port: {number: 80}}}}}",
            expected: "
                GET a/bucket/x//y => two path=/bucket/x//y
                GET https://a/admin => 403
                GET a/admin => 404
                GET other/admin => 404
                GET a/api/v1/admin => 403",
        }],
    },
    Case {
        name: "Traefik reads the ports and the annotations of Services",
        steps: &[Step {
            objects: "
                ingress a traefik Prefix:a/ device:443
                ingress b traefik Prefix:b/ sticky
                ---
                {kind: Service, metadata: {name: device}, spec: {ports: [{port: 443}]}}
                ---
                {kind: EndpointSlice, metadata: {name: device, labels: {kubernetes.io/service-name: device}}, endpoints: [{addresses: [127.0.0.1]}], ports: [{port: SERVER secure}]}
                ---
                kind: Service
                metadata:
                  name: sticky
                  annotations:
                    traefik.ingress.kubernetes.io/service.sticky.cookie.name: pod
                    traefik.ingress.kubernetes.io/service.sticky.cookie.sameSite: lax
                    traefik.ingress.kubernetes.io/service.passhostheader: 'false'
                spec: {ports: [{port: 80}]}
                ---
                {kind: EndpointSlice, metadata: {name: a, labels: {kubernetes.io/service-name: sticky}}, endpoints: [{addresses: [127.0.0.1]}], ports: [{port: SERVER one}]}
                ---
                {kind: EndpointSlice, metadata: {name: b, labels: {kubernetes.io/service-name: sticky}}, endpoints: [{addresses: [127.0.0.1]}], ports: [{port: SERVER two}]}",
            expected: "
                GET a/ => secure
                20 GET b/ => one=10 two=10
                sticky GET b/ => pod; Path=/; SameSite=Lax",
        }],
    },
    Case {
        name: "the gateway steps back for a real controller",
        steps: &[
            Step {
                objects: "
                    ingress a traefik Prefix:a/ one
                    ingress b nginx Prefix:b/ two
                    ---
                    kind: Ingress
                    metadata: {name: served}
                    spec: {ingressClassName: nginx, defaultBackend: {service: {name: three, port: {number: 80}}}}
                    status: {loadBalancer: {ingress: [{ip: 192.0.2.99}]}}",
                expected: "
                    Ingress a ip=192.0.2.1
                    GET a/ => one
                    GET other/ => 404
                    event served NoIngressClass",
            },
            Step {
                objects: "{kind: IngressClass, metadata: {name: public}, spec: {controller: traefik.io/ingress-controller}}",
                expected: "
                    Ingress a ip=none
                    GET a/ => 404
                    GET b/ => two",
            },
            Step {
                objects: "{kind: IngressClass, metadata: {name: nginx}, spec: {controller: example.com/other}}",
                expected: "
                    closed 80
                    Ingress served ip=192.0.2.99",
            },
        ],
    },
    Case {
        name: "the values for k3s' Traefik redirect all HTTP, or close the class",
        steps: &[
            Step {
                objects: "
                    ingress a traefik Prefix:a/ one
                    ingress b coracle Prefix:b/ two
                    ---
                    kind: HelmChartConfig
                    metadata: {name: traefik, namespace: kube-system}
                    spec: {valuesContent: '{ports: {web: {redirectTo: websecure}}, dashboard: {enabled: true}}'}",
                expected: "
                    GET a/x?y => 301 <location=https://a/x?y
                    POST unknown/ => 308
                    GET a/.well-known/acme-challenge/token => one
                    GET a/ x-forwarded-proto=https => one
                    GET https://b/ => two
                    event traefik ValuesIgnored",
            },
            Step {
                objects: "
                    kind: HelmChartConfig
                    metadata: {name: traefik, namespace: kube-system}
                    spec: {values: {ports: {websecure: {middlewares: [crowdsec]}}}}",
                expected: "
                    GET https://a/ => 503
                    GET b/ => two",
            },
        ],
    },
];
