//! The class `nginx` and the annotations of ingress-nginx. Each case begins with the heading of its rule in
//! <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/>, or with the title of another
//! page of that manual.

use super::{Case, Step};

pub const CASES: &[Case] = &[
    Case {
        name: "Ingress Path Matching: Prefix is by elements, and ImplementationSpecific is a prefix of nginx",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/foo one
                ingress b nginx Specific:b/foo two
                ingress c nginx Exact:b/foo three",
            expected: "
                GET a/foo/bar => one
                GET a/foobar => 404
                GET b/foobar => two
                GET b/foo => three
                Ingress a ip=192.0.2.1",
        }],
    },
    Case {
        name: "Server-side HTTPS enforcement through redirect: 308 for a host with TLS, unless ssl-redirect is false",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ one tls
                ingress same-host nginx Prefix:a/other two
                ingress solver nginx Specific:a/.well-known/acme-challenge/token three
                ingress b nginx Prefix:b/ one tls n/ssl-redirect=false
                ingress c nginx Prefix:c/ one
                ingress d coracle Prefix:d/ one tls",
            expected: "
                GET a/x?y => 308 <location=https://a/x?y
                GET a/other => 308
                GET https://a/x => one
                GET a/.well-known/acme-challenge/token => three
                GET b/ => one
                GET c/ => one
                GET d/ => one",
        }],
    },
    Case {
        name: "Backend Protocol: HTTP unless the annotation names another",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ secure n/backend-protocol=HTTPS
                ingress b nginx Prefix:b/ secure",
            expected: "
                GET a/ => secure
                GET b/ => 502",
        }],
    },
    Case {
        name: "Enable CORS: the defaults, listed origins, one level of subdomains, and preflights before authentication",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ one n/enable-cors=true
                ingress b nginx Prefix:b/ one n/enable-cors=true n/cors-allow-origin=https://x.example,https://*.y.example n/cors-allow-credentials=false n/cors-max-age=600 n/cors-allow-methods=PUT n/cors-expose-headers=X-A
                ingress c nginx Prefix:c/ one n/enable-cors=true n/auth-type=basic n/auth-secret=users
                ---
                {kind: Secret, metadata: {name: users}, data: {auth: bWU6e1NIQX14Cg==}}",
            expected: "
                GET a/ => one <access-control-allow-origin=* <access-control-allow-credentials=true <access-control-max-age=1728000
                OPTIONS a/ => 204
                GET b/ origin=https://x.example => one <access-control-allow-origin=https://x.example <vary=Origin <access-control-allow-credentials= <access-control-max-age=600 <access-control-allow-methods=PUT <access-control-expose-headers=X-A
                GET b/ origin=https://a.y.example => one <access-control-allow-origin=https://a.y.example
                GET b/ origin=https://a.b.y.example => one <access-control-allow-origin=
                GET b/ origin=https://x.example.other => one <access-control-allow-origin=
                OPTIONS b/ origin=https://z.example => one
                GET c/ => 401 <access-control-max-age=1728000
                OPTIONS c/ => 204",
        }],
    },
    Case {
        name: "Rate Limiting: the burst is the limit times its multiplier, others get 503, and limit-whitelist is exempt",
        steps: &[
            Step {
                objects: "ingress a nginx Prefix:a/ one n/limit-rpm=1 n/limit-burst-multiplier=9 n/limit-whitelist=192.0.2.9",
                expected: "
                    GET a/ x-forwarded-for=192.0.2.9 => one
                    30 GET a/ => one=10 503=20
                    30 GET a/ x-forwarded-for=192.0.2.9 => one=30
                    GET a/ x-forwarded-for=192.0.2.1 => one",
            },
            // New routes do not give the client a new allowance.
            Step {
                objects: "ingress b nginx Prefix:b/ two",
                expected: "
                    GET b/ => two
                    5 GET a/ => 503=5",
            },
        ],
    },
    Case {
        name: "Session Affinity: a cookie keeps the client at its pod, also at that of a canary",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/app many n/affinity=cookie n/session-cookie-name=route n/session-cookie-max-age=60
                ingress b nginx Prefix:b/ one n/affinity=cookie
                ingress b-next nginx Prefix:b/ two n/canary=true n/canary-weight=50
                ---
                {kind: Service, metadata: {name: many}, spec: {ports: [{port: 80}]}}
                ---
                {kind: EndpointSlice, metadata: {name: a, labels: {kubernetes.io/service-name: many}}, endpoints: [{addresses: [127.0.0.1]}], ports: [{port: SERVER one}]}
                ---
                {kind: EndpointSlice, metadata: {name: b, labels: {kubernetes.io/service-name: many}}, endpoints: [{addresses: [127.0.0.1]}], ports: [{port: SERVER two}]}",
            expected: "
                20 GET a/app cookie=route=gone => one=10 two=10
                sticky GET a/app => route; Path=/app; Max-Age=60; HttpOnly
                sticky GET https://a/app => route; Path=/app; Max-Age=60; HttpOnly; Secure
                20 GET b/ => one=10 two=10
                sticky GET b/ => INGRESSCOOKIE; Path=/; HttpOnly",
        }],
    },
    Case {
        name: "Canary: the header comes first, then the cookie, then the weight, all behind the main Ingress's annotations",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ one n/upstream-vhost=inside
                ingress a-next nginx Prefix:a/ two n/canary=true n/canary-weight=300 n/canary-weight-total=1000 n/canary-by-header=x-next n/canary-by-cookie=next
                ingress b nginx Prefix:b/ one
                ingress b-next nginx Prefix:b/ two n/canary=true n/canary-by-header=x-team n/canary-by-header-pattern=^q[a-z]$
                ingress c nginx Prefix:c/ one n/whitelist-source-range=192.0.2.0/24
                ingress c-next nginx Prefix:c/ two n/canary=true n/canary-weight=100
                ingress d nginx Prefix:d/ one
                ingress d-next nginx Prefix:d/ missing n/canary=true n/canary-weight=100
                ingress alone nginx Prefix:e/ two n/canary=true n/canary-weight=100",
            expected: "
                event alone AnnotationIgnored
                100 GET a/ => one=70 two=30
                10 GET a/ x-next=always cookie=next=never => two=10
                10 GET a/ x-next=never cookie=next=always => one=10
                10 GET a/ x-next=maybe cookie=next=always => two=10
                GET a/ x-next=always => two host=inside
                GET b/ x-team=qa => two
                10 GET b/ x-team=always => one=10
                GET c/ => 403
                GET d/ => one
                GET e/ => 404",
        }],
    },
    Case {
        name: "Rewrite: app-root redirects only the path / of its host",
        steps: &[Step {
            objects: "ingress a nginx Prefix:a/app one n/app-root=/app",
            expected: "
                GET a/ => 302 <location=http://a:80/app
                GET a/app => one
                GET a/other => 404",
        }],
    },
    Case {
        name: "Server Alias: the same configuration under more names, except those of other hosts",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ one n/server-alias=b,c,*.d
                ingress admin nginx Prefix:a/admin two n/whitelist-source-range=192.0.2.0/24
                ingress c nginx Prefix:c/ three",
            expected: "
                GET b/ => one
                GET x.d/ => one
                GET b/admin => 403
                GET c/ => three
                event a AnnotationIgnored",
        }],
    },
    Case {
        name: "Redirect from/to www: in the direction of the Ingress's host, unless another Ingress has the other name",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ one n/from-to-www-redirect=true
                ingress b nginx Prefix:www.b/ one n/from-to-www-redirect=true
                ingress c nginx Prefix:c/ one n/from-to-www-redirect=true
                ingress www-c nginx Prefix:www.c/ two",
            expected: "
                GET www.a/x?y => 308 <location=http://a/x?y
                GET https://b/x => 308 <location=https://www.b/x
                GET www.c/ => two",
        }],
    },
    Case {
        name: "SSL Passthrough: the pod ends TLS, unless a protection needs to see the requests",
        steps: &[Step {
            objects: "
                ingress a nginx Prefix:a/ secure n/ssl-passthrough=true
                ingress b nginx Prefix:b/ secure n/ssl-passthrough=true n/backend-protocol=HTTPS
                ingress admin nginx Prefix:b/admin two n/whitelist-source-range=192.0.2.0/24
                ingress c nginx Prefix:c/ one",
            expected: "
                event b AnnotationIgnored
                GET https://a/x => secure x-forwarded-for=
                GET https://b/x => secure x-forwarded-for=127.0.0.1
                GET https://b/admin => 403
                GET https://c/ => one",
        }],
    },
];
