//! The table of clusters and their changes.

use serde_json::{Value, json};

use super::Step::{self, Apply, Command, Definitions, Delete, Get, Linger, MakeUnready, Projects};
use super::objects::*;

pub struct Scene {
    /// What the cluster has `size` of.
    pub name: &'static str,
    pub size: usize,
    /// What it has once. The argument is the name of its real node.
    pub base: fn(&str) -> Vec<Step>,
    /// What it has `size` times.
    pub part: fn(usize) -> Vec<Step>,
    pub changes: &'static [Change],
}

pub struct Change {
    pub name: &'static str,
    /// Whether Kubernetes does the same work without add-ons.
    pub has_peer: bool,
    /// Each round has another number, below ten.
    pub steps: fn(usize) -> Vec<Step>,
}

const fn shared(name: &'static str, steps: fn(usize) -> Vec<Step>) -> Change {
    Change { name, has_peer: true, steps }
}

const fn own(name: &'static str, steps: fn(usize) -> Vec<Step>) -> Change {
    Change { name, has_peer: false, steps }
}

fn apply(objects: impl IntoIterator<Item = Value>) -> Vec<Step> {
    objects.into_iter().map(Apply).collect()
}

fn application(app: &str) -> Vec<Step> {
    apply([workload("Deployment", app, Some(1), 0), service(app, app), config_map(app, 0), budget(app)])
}

fn team(name: &str) -> Vec<Step> {
    let objects = [service("web", "web"), cron_job("web"), ingress(name), policy("web", "web", "In", &["web"])];
    apply([named("Namespace", name)].into_iter().chain(objects.map(|object| within(name, object))))
}

fn secured_ingress(name: &str) -> Vec<Step> {
    apply([certificate(name), ingress(name)])
}

fn routed_service(name: &str) -> Vec<Step> {
    apply([service(name, "web"), route(name)])
}

fn policy_with_peers(number: usize) -> Vec<Step> {
    let app = format!("app-{number}");
    let pods = (0..40).map(|replica| pod(&format!("{app}-{replica}"), &app));
    apply(pods.chain([policy(&app, "local", "NotIn", &[&app])]))
}

fn new_kind(round: usize) -> Vec<Step> {
    vec![Apply(definition(10_000 + 10 * round)), Linger]
}

const NAMESPACE: Change = shared("a namespace comes and goes", |n| {
    let namespace = named("Namespace", &format!("brief-{n}"));
    vec![Apply(namespace.clone()), Delete(namespace), Linger]
});

pub const SCENES: &[Scene] = &[
    Scene {
        name: "pods under a quota",
        size: 200,
        base: |_| apply([quota("pods")]),
        part: |n| apply([pod(&format!("pod-{n}"), "web")]),
        changes: &[
            shared("one is deleted", |n| vec![Delete(named("Pod", &format!("pod-{n}")))]),
            shared("one more", |n| apply([pod(&format!("more-{n}"), "web")])),
        ],
    },
    Scene {
        name: "Secrets of 100 kB under a quota",
        size: 100,
        base: |_| apply([quota("secrets")]),
        part: |n| apply([large_secret(&format!("secret-{n}"))]),
        changes: &[
            shared("one is deleted", |n| vec![Delete(named("Secret", &format!("secret-{n}")))]),
            shared("one more", |n| apply([large_secret(&format!("more-{n}"))])),
        ],
    },
    Scene {
        name: "endpoints of two Services",
        size: 100,
        base: |_| apply([service("web", "web"), headless_service("peers", "web")]),
        part: |n| apply([pod(&format!("pod-{n}"), "web")]),
        changes: &[
            shared("one changes", |n| vec![MakeUnready(format!("pod-{n}"))]),
            shared("one more", |n| apply([pod(&format!("more-{n}"), "web")])),
        ],
    },
    Scene {
        name: "applications in one namespace",
        size: 100,
        base: |_| Vec::new(),
        part: |n| application(&format!("app-{n}")),
        changes: &[
            shared("one more", |n| application(&format!("more-{n}"))),
            shared("a Deployment scales", |n| apply([workload("Deployment", &format!("app-{n}"), Some(2), 0)])),
            shared("a Deployment rolls", |n| apply([workload("Deployment", &format!("app-1{n}"), Some(1), 1)])),
            shared("a Deployment is deleted", |n| vec![Delete(named("apps/v1/Deployment", &format!("app-2{n}")))]),
            shared("a ConfigMap changes", |n| apply([config_map("app-0", n + 1)])),
            shared("a StatefulSet", |n| apply([workload("StatefulSet", &format!("set-{n}"), Some(1), 0)])),
            shared("a DaemonSet", |n| apply([workload("DaemonSet", &format!("daemon-{n}"), None, 0)])),
            shared("a Job", |n| apply([job(&format!("job-{n}"))])),
            shared("a CronJob", |n| apply([cron_job(&format!("cron-{n}"))])),
            shared("an autoscaler", |n| apply([autoscaler(&format!("app-3{n}"))])),
            shared("a ServiceAccount", |n| apply([named("ServiceAccount", &format!("account-{n}"))])),
            shared("a node's label", |n| {
                apply([object("Node", "hollow-00000", json!({"metadata": {"labels": {"round": n.to_string()}}}))])
            }),
            shared("/metrics", |_| vec![Get("/metrics")]),
        ],
    },
    Scene {
        name: "policies, each with 40 more peers",
        size: 5,
        base: |node| apply([real_pod("local", node)]),
        part: policy_with_peers,
        changes: &[
            own("one more, with a new selector", |n| {
                let name = format!("more-{n}");
                apply([policy(&name, "local", "In", &["app-0", &name])])
            }),
            own("a label of their namespace", |n| {
                apply([object("Namespace", "default", json!({"metadata": {"labels": {"round": n.to_string()}}}))])
            }),
            own("one more peer", |n| apply([pod(&format!("more-{n}"), "app-0")])),
        ],
    },
    Scene {
        name: "CRDs",
        size: 100,
        base: |_| Vec::new(),
        part: |n| apply([definition(n)]),
        changes: &[
            shared("one more", new_kind),
            shared("a custom resource", |n| apply([named("group-0.example/v1/Thing0", &format!("thing-{n}"))])),
            NAMESPACE,
        ],
    },
    Scene {
        name: "HTTPRoutes",
        size: 100,
        base: |_| vec![Definitions("gateway-api"), Apply(gateway()), Apply(pod("web", "web"))],
        part: |n| routed_service(&format!("app-{n}")),
        changes: &[
            own("one more", |n| routed_service(&format!("more-{n}"))),
            own("an unrelated Service", |n| apply([service(&format!("other-{n}"), "other")])),
            own("a namespace", |n| apply([named("Namespace", &format!("other-{n}"))])),
        ],
    },
    Scene {
        name: "Ingresses with certificates",
        size: 50,
        base: |_| apply([service("web", "web"), pod("web", "web")]),
        part: |n| secured_ingress(&format!("app-{n}")),
        changes: &[own("one more", |n| secured_ingress(&format!("more-{n}")))],
    },
    Scene {
        name: "LoadBalancer Services",
        size: 30,
        base: |_| apply([pod("web", "web")]),
        part: |n| apply([load_balancer(&format!("app-{n}"), 20_000 + n)]),
        changes: &[own("one more", |n| apply([load_balancer(&format!("more-{n}"), 21_000 + n)]))],
    },
    Scene {
        name: "namespaces of teams",
        size: 200,
        base: |_| Vec::new(),
        part: |n| team(&format!("team-{n}")),
        changes: &[
            own("an Ingress", |n| apply([within("team-0", ingress(&format!("more-{n}")))])),
            own("a policy", |n| apply([within("team-0", policy(&format!("more-{n}"), "web", "In", &["web"]))])),
            NAMESPACE,
        ],
    },
    Scene {
        name: "aggregated ClusterRoles",
        size: 30,
        base: |_| Vec::new(),
        part: |n| apply([aggregated_role(&format!("role-{n}"))]),
        changes: &[shared("one more", |n| apply([aggregated_role(&format!("more-{n}"))]))],
    },
    Scene {
        name: "admission policies",
        size: 30,
        base: |_| Vec::new(),
        part: |n| apply(admission_policy(&format!("policy-{n}"))),
        changes: &[shared("one more", |n| apply(admission_policy(&format!("more-{n}"))))],
    },
    Scene {
        name: "bound PVCs, RoleBindings and Events",
        size: 200,
        base: |_| Vec::new(),
        part: |n| {
            let name = format!("part-{n}");
            apply(volume(&name).into_iter().chain([binding(&name), event(&name)]))
        },
        changes: &[
            shared("a PVC", |n| apply(volume(&format!("more-{n}")))),
            shared("a RoleBinding", |n| apply([binding(&format!("more-{n}"))])),
            shared("an Event", |n| apply([event(&format!("more-{n}"))])),
        ],
    },
    Scene {
        name: "copies of 14 public projects",
        size: 1,
        base: |_| Vec::new(),
        part: |n| vec![Projects(n)],
        changes: &[
            shared("one more application", |n| application(&format!("more-{n}"))),
            shared("one more CRD", new_kind),
            NAMESPACE,
            own("coracle status", |_| vec![Command("status")]),
            own("coracle store status", |_| vec![Command("store status")]),
            own("coracle availability", |_| vec![Command("availability")]),
            own("coracle settings", |_| vec![Command("settings")]),
            own("coracle volume ls", |_| vec![Command("volume ls")]),
            own("coracle snapshot save", |_| vec![Command("snapshot save")]),
            own("coracle backup now", |_| vec![Command("backup now")]),
            own("coracle backup ls", |_| vec![Command("backup ls")]),
            own("coracle recover", |_| vec![Command("recover")]),
        ],
    },
];
