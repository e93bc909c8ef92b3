//! Protections beside other routes and behind proxies, variables, and Events.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "no open route serves a protected path",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: all, annotations: {nginx.ingress.kubernetes.io/use-regex: 'true'}}
                spec: {rules: [{host: 'a', http: {paths: [{path: '/(.*)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: docs, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {rules: [{host: 'a', http: {paths: [{path: '/docs', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: root, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {rules: [{host: 'a', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: default}
                spec: {defaultBackend: {service: {name: one, port: {number: 80}}}, rules: [{host: 'b'}]}
                ---
                kind: Ingress
                metadata: {name: admin, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {rules: [{host: 'b', http: {paths: [{path: '/admin', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: wild}
                spec: {rules: [{host: '*.c', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: private, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {defaultBackend: {service: {name: one, port: {number: 80}}}, rules: [{host: 'a.c'}]}
                ---
                kind: Ingress
                metadata: {name: certs, annotations: {nginx.ingress.kubernetes.io/auth-tls-secret: 'infra/ca'}}
                spec: {rules: [{host: 'd', http: {paths: [{path: '/x', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: beside}
                spec: {rules: [{host: 'd', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: old, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {rules: [{host: 'e', http: {paths: [{path: '/admin', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                {kind: HTTPRoute, metadata: {name: new}, spec: {hostnames: [e], rules: [{backendRefs: [{name: two, port: 80}]}]}}",
            expected: "
                GET e/ => two
                GET e/admin => 403
                GET a/DOCS => 403
                GET a/x => one
                event root PathShadowed
                GET b/ => one
                GET b//admin/..;/x => 400
                GET other/admin => 403
                GET a.c/ => 403
                GET d/ => 503",
        }],
    },
    Case {
        name: "the client of a trusted proxy counts",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: a, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'}}
                spec: {rules: [{host: 'a', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: b, annotations: {nginx.ingress.kubernetes.io/force-ssl-redirect: 'true'}}
                spec: {rules: [{host: 'b', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: c, annotations: {nginx.ingress.kubernetes.io/auth-url: 'http://two.infra.svc$request_uri', nginx.ingress.kubernetes.io/auth-response-headers: 'seen-x-forwarded-host'}}
                spec: {rules: [{host: 'c', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}",
            expected: "
                GET a/ x-forwarded-for=192.0.2.7 => one x-real-ip=192.0.2.7
                GET a/ x-forwarded-for=192.0.2.7,203.0.113.7 => 403
                GET b/ x-forwarded-proto=https => one x-forwarded-proto=https
                GET b/ x-forwarded-host=outer => 308 <location=https://outer/
                GET c/ x-forwarded-host=outer => one x-forwarded-host=outer seen-x-forwarded-host=c:80",
        }],
    },
    Case {
        name: "annotations have variables",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: a, annotations: {nginx.ingress.kubernetes.io/rewrite-target: '/v1$uri', nginx.ingress.kubernetes.io/upstream-vhost: '$service_name.$namespace'}}
                spec: {rules: [{host: 'a', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: b, annotations: {nginx.ingress.kubernetes.io/rewrite-target: '/s/$2', nginx.ingress.kubernetes.io/x-forwarded-prefix: '/$1'}}
                spec: {rules: [{host: 'b', http: {paths: [{path: '/(x)(.*)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: c, annotations: {nginx.ingress.kubernetes.io/permanent-redirect: 'https://new$request_uri'}}
                spec: {rules: [{host: 'c', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: d, annotations: {nginx.ingress.kubernetes.io/rewrite-target: 'https://new/$1'}}
                spec: {rules: [{host: 'd', http: {paths: [{path: '/(.*)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}]}}]}",
            expected: "
                GET a/x?y => one path=/v1/x?y host=one.infra
                GET b/xy => one path=/s/y x-forwarded-prefix=/x
                GET b/x..%2Fsecret => 400
                GET c/x?y => 301 <location=https://new/x?y
                GET d/x?y => 302 <location=https://new/x?y",
        }],
    },
    Case {
        name: "owners learn about their Secrets and Services",
        steps: &[Step {
            objects: "
                kind: Ingress
                metadata: {name: a}
                spec: {tls: [{secretName: broken}], rules: [{host: 'a', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: missing, port: {number: 80}}}}]}}]}
                ---
                kind: Ingress
                metadata: {name: b}
                spec: {rules: [{host: 'b', http: {paths: [{path: '/', pathType: Prefix, backend: {service: {name: secure, port: {number: 80}}}}]}}]}
                ---
                kind: Service
                metadata:
                  name: secure
                  annotations:
                    traefik.ingress.kubernetes.io/service.serversscheme: https
                    traefik.ingress.kubernetes.io/service.nativelb: 'true'
                spec: {ports: [{name: web, port: 80}]}
                status: {}",
            expected: "
                event a BackendNotFound
                event a InvalidCertificate
                event secure AnnotationIgnored
                GET b/ => secure",
        }],
    },
];
