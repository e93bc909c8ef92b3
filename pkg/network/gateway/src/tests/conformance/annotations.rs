//! The annotations of ingress-nginx and Traefik.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "no spelling of a path passes the guard of its route",
        steps: &[
        Step {
            objects: "
                kind: Ingress
                metadata:
                  name: open
                spec:
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/public', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: all
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: admin
                  annotations:
                    nginx.ingress.kubernetes.io/whitelist-source-range: '192.0.2.0/24'
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/admin', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}",
            expected: "
                GET a/%70ublic/a => one path=/public/a
                GET a/public/../admin => 404
                GET a/public/%2e%2e/admin => 404
                GET a/public/..%2fadmin => 400
                GET a/public/..;/admin => 400
                GET a/public/x%2Fy//z => one path=/public/x%2Fy//z
                GET a/public proxy-authorization=x => one proxy-authorization=
                GET b/admin => 403
                GET b/x/../%61dmin => 403
                GET b//admin => 400
                GET b/admin%2Fx => 400
                GET b/other => one",
        },
        ],
    },
    Case {
        name: "source ranges, passwords and redirects protect an Ingress",
        steps: &[
        Step {
            objects: "
                kind: Ingress
                metadata:
                  name: a
                  annotations:
                    nginx.ingress.kubernetes.io/auth-type: 'basic'
                    nginx.ingress.kubernetes.io/auth-secret: 'users'
                    nginx.ingress.kubernetes.io/ssl-redirect: 'true'
                    nginx.ingress.kubernetes.io/allowlist-source-range: '127.0.0.1, ::1/128'
                spec:
                  tls: [{hosts: [a], secretName: tls}]
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                      - {path: '/.well-known/acme-challenge/token', pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: b
                  annotations:
                    nginx.ingress.kubernetes.io/denylist-source-range: '127.0.0.0/8'
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: c
                  annotations:
                    traefik.ingress.kubernetes.io/router.middlewares: 'infra-auth@kubernetescrd'
                spec:
                  rules:
                  - host: c
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: d
                  annotations:
                    traefik.ingress.kubernetes.io/router.entrypoints: 'websecure'
                spec:
                  rules:
                  - host: d
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}",
            expected: "
                GET https://a/ => 503
                GET b/ => 403
                GET c/ => 503
                GET https://d/ => one
                GET d/ => 404",
        },
        Step {
            objects: "
                {kind: Secret, metadata: {name: users}, data: {auth: YW5uOiRhcHIxJFp4ODFhYmNkJGdTcFVubHgudE5LNDJtR1pkTTRpbi4=}}",
            expected: "
                GET https://a/ => 401 <www-authenticate=*
                GET https://a/ authorization=Basic+YW5uOndyb25n => 401
                GET https://a/ authorization=Basic+YW5uOnNlY3JldA== => one authorization=
                GET a/x?y => 308 <location=https://a/x?y
                GET a/.well-known/acme-challenge/token => two
                GET https://a/.well-known/acme-challenge/other => 401",
        },
        Step {
            objects: "
                {kind: Secret, metadata: {name: users}, data: {auth: Ym9iOiRhcHIxJFp4ODFhYmNkJGdTcFVubHgudE5LNDJtR1pkTTRpbi4=}}",
            expected: "
                GET https://a/ authorization=Basic+YW5uOnNlY3JldA== => 401",
        },
        ],
    },
    Case {
        name: "another service decides about the requests of an Ingress",
        steps: &[
        Step {
            objects: "
                kind: Ingress
                metadata:
                  name: a
                  annotations:
                    nginx.ingress.kubernetes.io/auth-url: 'http://two.infra.svc.cluster.local/check'
                    nginx.ingress.kubernetes.io/auth-signin: 'https://$host/start'
                    nginx.ingress.kubernetes.io/auth-response-headers: 'seen-x-original-method, x-user'
                spec:
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: b
                  annotations:
                    nginx.ingress.kubernetes.io/auth-url: 'https://$host/oauth2/auth'
                    nginx.ingress.kubernetes.io/auth-response-headers: 'seen-target'
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: c
                  annotations:
                    nginx.ingress.kubernetes.io/auth-url: 'http://missing.infra.svc/'
                spec:
                  rules:
                  - host: c
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}",
            expected: "
                POST a/ x-user=root x_user=root => one seen-x-original-method=POST x-user= x_user=
                GET a/x echo-status=401 => 302 <location=*
                GET a/x echo-status=401 echo-cookie=state => 302 <set-cookie=state
                GET a/ echo-status=403 echo-cookie=state => 403 <set-cookie=
                GET a/ echo-status=302 => 500
                GET b/ => 500
                GET c/ => 500",
        },
        Step {
            objects: "
                kind: Ingress
                metadata:
                  name: proxy
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/oauth2', pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}",
            expected: "
                GET b/ => one seen-target=/oauth2/auth",
        },
        ],
    },
    Case {
        name: "annotations rewrite paths and choose the protocol",
        steps: &[
        Step {
            objects: "
                kind: Ingress
                metadata:
                  name: all
                  annotations:
                    nginx.ingress.kubernetes.io/rewrite-target: '/'
                spec:
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: three, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: app
                  annotations:
                    nginx.ingress.kubernetes.io/rewrite-target: '/v1/$2'
                spec:
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/app(/|$)(.*)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                      - {path: '/bad/(?!x)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: long
                spec:
                  rules:
                  - host: a
                    http:
                      paths:
                      - {path: '/app/static/images', pathType: Prefix, backend: {service: {name: two, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: slip
                  annotations:
                    nginx.ingress.kubernetes.io/rewrite-target: '/static/$1'
                spec:
                  rules:
                  - host: b
                    http:
                      paths:
                      - {path: '/files(.*)', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: tls
                  annotations:
                    nginx.ingress.kubernetes.io/backend-protocol: 'HTTPS'
                spec:
                  rules:
                  - host: c
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: one, port: {number: 80}}}}
                ---
                kind: Ingress
                metadata:
                  name: slow
                  annotations:
                    nginx.ingress.kubernetes.io/proxy-read-timeout: '1'
                spec:
                  rules:
                  - host: d
                    http:
                      paths:
                      - {path: '/', pathType: Prefix, backend: {service: {name: slow, port: {number: 80}}}}",
            expected: "
                GET a/x/y => three path=/x/y
                GET a/app => one path=/v1/
                GET a/APP/b?c => one path=/v1/b?c
                GET a/application => three
                GET a/app/static/images/a => two path=/app/static/images/a
                GET a/bad/a => 503
                GET b/files../secret => 400
                GET c/ => 502
                GET d/ => 504",
        },
        ],
    },
];
