//! Ingresses.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "an Ingress without rules serves everything",
        steps: &[Step {
            objects: "{kind: Ingress, metadata: {name: i}, spec: {defaultBackend: {service: {name: one, port: {number: 80}}}}}",
            expected: "
                Ingress i ip=192.0.2.1
                GET my-host/ => one path=/ <date=*
                GET my-host/sub-path => one path=/sub-path
                POST some-host/ => one
                PUT /resource => one
                DELETE some-host/resource => one
                PATCH my-host/resource => one",
        }],
    },
    Case {
        name: "rules of an Ingress match hosts",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: i}
                spec:
                  tls: [{hosts: [foo.bar.com], secretName: tls}]
                  rules:
                  - {host: '*.foo.com', http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}]}}
                  - {host: foo.bar.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: one, port: {name: web}}}}]}}",
            expected: "
                GET https://foo.bar.com/ => one host=foo.bar.com:443
                GET foo.bar.com/ => one host=foo.bar.com:80
                GET subdomain.bar.com/ => 404
                GET bar.foo.com/ => two
                GET baz.bar.foo.com/ => 404
                GET foo.com/ => 404",
        }],
    },
    Case {
        name: "rules of an Ingress match paths",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: i}
                spec:
                  rules:
                  - {host: exact, http: {paths: [{path: /foo, pathType: Exact, backend: {service: {name: one, port: {number: 80}}}}]}}
                  - host: prefix
                    http:
                      paths:
                      - {path: /foo, pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                      - {path: /aaa/bbb, pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}
                      - {path: /aaa, pathType: Prefix, backend: {service: {name: three, port: {number: 80}}}}
                  - host: mixed
                    http:
                      paths:
                      - {path: /foo, pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                      - {path: /foo, pathType: Exact, backend: {service: {name: two, port: {number: 80}}}}
                  - host: slash
                    http:
                      paths:
                      - {path: /aaa/bbb/, pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                      - {path: /foo/, pathType: Exact, backend: {service: {name: two, port: {number: 80}}}}",
            expected: "
                GET exact/foo => one
                GET exact/foo/ => 404
                GET exact/FOO => 404
                GET exact/bar => 404
                GET prefix/foo => one
                GET prefix/foo/ => one
                GET prefix/FOO => 404
                GET prefix/aaa/bbb => two
                GET prefix/aaa/bbb/ccc => two
                GET prefix/aaa/ccc => three
                GET prefix/aaaccc => 404
                GET mixed/foo => two
                GET slash/aaa/bbb => one
                GET slash/aaa/bbb/ => one
                GET slash/foo => 404",
        }],
    },
    Case {
        name: "Ingresses of other classes are left alone",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: other}
                spec: {ingressClassName: missing, defaultBackend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata: {name: own}
                spec: {rules: [{host: own, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}]}}]}",
            expected: "
                Ingress own ip=192.0.2.1
                Ingress other ip=none
                GET own/ => two
                GET / => 404",
        }],
    },
    Case {
        name: "all endpoints of a Service get requests",
        steps: &[Step {
            objects: "
                {kind: Service, metadata: {name: many}, spec: {ports: [{port: 80}]}}
                ---
                kind: EndpointSlice
                metadata: {name: a, labels: {kubernetes.io/service-name: many}}
                endpoints: [{addresses: [127.0.0.1]}]
                ports: [{port: SERVER one}]
                ---
                kind: EndpointSlice
                metadata: {name: b, labels: {kubernetes.io/service-name: many}}
                endpoints: [{addresses: [127.0.0.1]}]
                ports: [{port: SERVER two}]
                ---
                {kind: Ingress, metadata: {name: i}, spec: {defaultBackend: {service: {name: many, port: {number: 80}}}}}",
            expected: "100 GET / => one=50 two=50",
        }],
    },
];
