//! Permissions of joining machines, and of the loops that admit them. These roles are Coracle's own: upstream leaves
//! this to installers.

use admin_api::paths::{AUTHORITY_PATH, CONFIG_PATH, TUNNEL_PATH};

use super::table::{BindingRow, BindingSubject, EVENTS, RoleRow, URLS, role};
use crate::authn::join_token::SERVER_USER;

pub use crate::authn::join_token::NODE_TOKENS;

/// The user that enforces network policies on a server's own node.
pub const NETWORK_POLICY_USER: &str = "system:coracle:network-policy";

/// The user of the gateway beside a server. Agents have none: it reads the Secrets with the certificates of hosts.
pub const GATEWAY_USER: &str = "system:coracle:gateway";

/// The user that fetches the certificates of Ingresses. Unlike the gateway, it may write Secrets.
pub const ACME_USER: &str = "system:coracle:acme";

const GATEWAY_API: &str = "gateway.networking.k8s.io";

const JOINERS: BindingSubject = BindingSubject::Group(NODE_TOKENS);
const NODES: BindingSubject = BindingSubject::Group("system:nodes");
const MANAGER: BindingSubject = BindingSubject::User("system:kube-controller-manager");
const CERTIFICATES: BindingSubject = BindingSubject::Account("kube-system", "certificate-controller");
const LOCAL_PATH: BindingSubject = BindingSubject::Account("kube-system", "local-path-provisioner");
const VOLUME_COPIES: BindingSubject = BindingSubject::Account("kube-system", "volume-copy-controller");
const PERMITS: BindingSubject = BindingSubject::Account("kube-system", "permit-annotator");

pub const CLUSTER_ROLES: &[RoleRow] = &[
    // Before it reassigns a node's name, the approver checks the newest state.
    role("coracle:node-approver", &[("get", "", "nodes", "")]),
    RoleRow {
        name: "coracle:aggregate-metrics-to-view",
        aggregates: "",
        aggregated_to: "view",
        rules: &[("get,list,watch", "metrics.k8s.io", "nodes,pods", "")],
    },
    role("coracle:joiner", &[("get", URLS, CONFIG_PATH, "")]),
    // The endpoint itself verifies the token again.
    role("coracle:server-joiner", &[("post", URLS, "/v1-coracle/servers,/v1-coracle/servers/*", "")]),
    role("coracle:tunnel", &[("get", URLS, TUNNEL_PATH, "")]),
    role("coracle:public", &[("get", URLS, AUTHORITY_PATH, "")]),
    role(
        "coracle:network-policy",
        &[
            ("list,watch", "", "namespaces,nodes,pods", ""),
            ("list,watch", "networking.k8s.io", "ingressclasses,networkpolicies", ""),
            ("list,watch", "apiextensions.k8s.io", "customresourcedefinitions", ""),
            ("list,watch", "policy.networking.k8s.io", "clusternetworkpolicies", ""),
        ],
    ),
    role(
        "coracle:gateway",
        &[
            ("list,watch", "", "namespaces,nodes,pods,secrets,services", ""),
            ("list,watch", "discovery.k8s.io", "endpointslices", ""),
            ("create,list,watch", "networking.k8s.io", "ingressclasses", ""),
            ("list,watch", "networking.k8s.io", "ingresses", ""),
            ("list,watch", "networking.k8s.io", "networkpolicies", ""),
            ("list,watch", "policy.networking.k8s.io", "clusternetworkpolicies", ""),
            ("patch", "networking.k8s.io", "ingresses/status", ""),
            ("list,watch", "helm.cattle.io", "helmchartconfigs", "traefik"),
            ("list,watch", "apiextensions.k8s.io", "customresourcedefinitions", ""),
            ("create,list,watch", GATEWAY_API, "gatewayclasses", ""),
            ("list,watch", GATEWAY_API, "gateways,grpcroutes,httproutes,referencegrants", ""),
            ("patch", GATEWAY_API, "gatewayclasses/status,gateways/status,grpcroutes/status,httproutes/status", ""),
            EVENTS,
        ],
    ),
    role("coracle:acme", &[("create,get,update", "", "secrets", ""), ("list,watch", "", "nodes", ""), EVENTS]),
    role(
        "coracle:local-path-provisioner",
        &[
            // Nodes create and remove the directories.
            ("delete,update", "", "nodes/proxy", ""),
            ("create,delete,get,update", "", "persistentvolumes", ""),
            ("get,update", "", "persistentvolumeclaims", ""),
            ("create,delete,get,list", "storage.k8s.io", "storageclasses", ""),
            EVENTS,
        ],
    ),
    role("coracle:permit-annotator", &[("patch", "", "pods", ""), EVENTS]),
    role(
        "coracle:volume-copy-controller",
        &[
            ("create,get,list,update", "", "persistentvolumes,persistentvolumeclaims", ""),
            // Nodes report their directories.
            ("create", "", "nodes/proxy", ""),
            // Each backup has the objects of its namespace.
            ("list", "*", "*", ""),
            ("create,patch", "apiextensions.k8s.io", "customresourcedefinitions", "volumeoperations.coracle.io"),
            ("create,delete,get,list,update", "coracle.io", "volumeoperations,volumeoperations/status", ""),
            ("patch", "", "persistentvolumeclaims/status,pods/status", ""),
            ("delete", "", "pods", ""),
            EVENTS,
        ],
    ),
    // An administrator binds it in a namespace. It is no part of `edit`, because it reaches the backups of deleted claims.
    role(
        "coracle:volume-operator",
        &[("create,delete,get,list,patch,update,watch", "coracle.io", "volumeoperations", "")],
    ),
];

const fn bound(name: &'static str, role: &'static str, who: &'static [BindingSubject]) -> BindingRow {
    BindingRow { name, role, who }
}

pub const CLUSTER_BINDINGS: &[BindingRow] = &[
    bound("coracle:node-approver", "coracle:node-approver", &[CERTIFICATES, MANAGER]),
    bound("coracle:joiner", "coracle:joiner", &[JOINERS, NODES]),
    bound("coracle:tunnel", "coracle:tunnel", &[NODES]),
    bound("coracle:local-path-provisioner", "coracle:local-path-provisioner", &[LOCAL_PATH, MANAGER]),
    bound("coracle:volume-copy-controller", "coracle:volume-copy-controller", &[VOLUME_COPIES, MANAGER]),
    bound("coracle:permit-annotator", "coracle:permit-annotator", &[PERMITS, MANAGER]),
    bound(
        "coracle:public",
        "coracle:public",
        &[BindingSubject::Group("system:authenticated"), BindingSubject::Group("system:unauthenticated")],
    ),
    bound("coracle:server-joiner", "coracle:server-joiner", &[BindingSubject::User(SERVER_USER)]),
    bound("coracle:node-bootstrapper", "system:node-bootstrapper", &[JOINERS]),
    bound(
        "coracle:node-autoapprove-bootstrap",
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        &[JOINERS],
    ),
    bound(
        "coracle:node-autoapprove-certificate-rotation",
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        &[NODES],
    ),
    bound(
        "coracle:kubelet-serving-approver",
        "system:certificates.k8s.io:kubelet-serving-approver",
        &[CERTIFICATES, MANAGER],
    ),
    // An agent's service proxy and DNS use the identity of its node.
    bound("coracle:node-proxier", "system:node-proxier", &[NODES]),
    // Policies name pods of the whole cluster, and every node enforces them for its own.
    bound("coracle:network-policy", "coracle:network-policy", &[NODES, BindingSubject::User(NETWORK_POLICY_USER)]),
    bound("coracle:gateway", "coracle:gateway", &[BindingSubject::User(GATEWAY_USER)]),
    bound("coracle:acme", "coracle:acme", &[BindingSubject::User(ACME_USER)]),
];

/// In `kube-system`.
pub const ROLES: &[RoleRow] = &[
    role("coracle:local-path-provisioner", &[("create,delete,get", "", "configmaps", "")]),
    role("coracle:local-path-config", &[("update", "", "configmaps", "local-path-config")]),
    role(
        "coracle:volume-copy-controller",
        &[("create", "", "secrets", ""), ("get", "", "secrets", "coracle-volume-key")],
    ),
    role(
        "coracle:gateway",
        &[
            ("create", "", "services", ""),
            ("patch", "", "services", "coracle-gateway"),
            ("create", "discovery.k8s.io", "endpointslices", ""),
            ("patch", "discovery.k8s.io", "endpointslices", "coracle-gateway-ipv4,coracle-gateway-ipv6"),
            ("list,patch,watch", "", "configmaps", "coracle-acme-challenges"),
        ],
    ),
    role(
        "coracle:acme",
        &[
            ("delete,list,watch", "", "secrets", ""),
            ("create", "", "configmaps", ""),
            ("list,patch,watch", "", "configmaps", "coracle-acme-challenges"),
            ("create", "coordination.k8s.io", "leases", ""),
            ("get,list,update,watch", "coordination.k8s.io", "leases", "coracle-acme"),
        ],
    ),
    role("coracle:dns", &[("get,list,watch", "", "configmaps", "coredns-custom")]),
    role("coracle:node-identity", &[("create,delete,get,list,patch,update,watch", "", "secrets", "")]),
];

/// In `kube-system`.
pub const BINDINGS: &[BindingRow] = &[
    bound("coracle:local-path-config", "coracle:local-path-config", &[LOCAL_PATH, MANAGER]),
    bound("coracle:local-path-provisioner", "coracle:local-path-provisioner", &[LOCAL_PATH, MANAGER]),
    bound("coracle:volume-copy-controller", "coracle:volume-copy-controller", &[VOLUME_COPIES, MANAGER]),
    bound("coracle:gateway", "coracle:gateway", &[BindingSubject::User(GATEWAY_USER)]),
    bound("coracle:acme", "coracle:acme", &[BindingSubject::User(ACME_USER)]),
    bound("coracle:dns", "coracle:dns", &[NODES, BindingSubject::Account("kube-system", "coredns")]),
    bound("coracle:node-identity", "coracle:node-identity", &[CERTIFICATES, MANAGER]),
];
