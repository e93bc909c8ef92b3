//! The controllers: one loop per kind that brings the actual state in line with the desired state.
//!
//! They use the API only through `client`, and know nothing of storage, the API server or each other. All have the same
//! structure (see [`skeleton`]): informers feed keys into a work queue, `sync(key)` reads caches, a pure function
//! plans, and a thin async part applies the plan. Start reading at [`skeleton`], then [`replicaset`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod autoscaling;
mod bootstrap;
mod certificates;
mod cluster_roles;
mod cronjob;
mod daemonset;
mod deployment;
mod discovery;
mod disruption;
mod dynamic_resources;
mod endpoint;
mod expectations;
mod failed_pods;
#[cfg(test)]
mod fake;
mod garbage;
mod grace;
mod history;
mod job;
mod legacy_token;
mod load_balancer;
mod migration;
mod namespace;
mod node;
mod owner;
mod packed;
mod permit;
mod pod;
mod pod_deletion;
mod pod_gc;
mod policy_types;
mod protection;
mod quota;
mod replicaset;
mod root_ca;
mod scaled;
mod selecting;
mod service_account;
mod service_account_token;
mod service_cidr;
mod skeleton;
mod spare_pairs;
mod statefulset;
mod status;
mod template;
mod ttl_after_finished;
mod volume;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use client::election::{Election, ElectionTimings};
use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use component_base::clock::{self, Clock, SystemClock};
use component_base::task::supervise;
use families::PerFamily;
use futures::future::BoxFuture;
use ipnet::IpNet;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use certificates::identity::{has_key as has_node_key, secret_name as node_identity_secret};
pub use certificates::sign::CsrSigners;
pub use load_balancer::{BEHIND_NAT, HostPort, LoadBalancerSettings};
pub use node::lost as lost_nodes;
pub use replicaset::SparePods;
pub use service_account_token::{SecretToken, TokenSigner};
pub use skeleton::{ClientFor, Error};
pub use volume::attach::is_for_one_node;
pub use volume::copies::{BackupSchedule, VolumeCopySettings};
pub use volume::local::LocalStorage;

use skeleton::ControllerContext;

/// The Lease held by the process that runs the controllers.
const LEASE: &str = "kube-controller-manager";

/// Configuration of the controllers.
#[derive(Clone)]
pub struct Config {
    /// Acts as `system:kube-controller-manager`: fills all caches and holds the lease.
    pub client: Client,
    /// Creates the client of one controller, given the name of its ServiceAccount in `kube-system`, e.g.
    /// `deployment-controller`. `None` lets all controllers use `client`.
    pub client_for: Option<ClientFor>,
    /// Caches shared with other loops of the process; `None` creates separate ones.
    pub informers: Option<Informers>,
    /// The ranges from which nodes get their pod addresses, e.g. `10.42.0.0/16`. `None` leaves that to others.
    pub cluster_cidr: Option<PerFamily<IpNet>>,
    /// Must differ between processes, e.g. `<host>_<uuid>`.
    pub identity: String,
    /// The certificates that pods use to verify the API server.
    pub root_ca_pem: String,
    pub timings: ElectionTimings,
    /// How long a node may be silent before it is NotReady.
    pub node_grace: Duration,
    /// `None` leaves the pods of a lost node without spares.
    pub spare_pods: Option<SparePods>,
    /// The number of finished pods that are kept.
    pub ended_pods_max: usize,
    /// Says why pods wait on a lost node; if missing, they get no Event about it.
    pub forecast: Option<Arc<dyn lost_nodes::LostNodeForecast>>,
    /// Signs certificates; if missing, requests wait for another signer.
    pub signers: Option<CsrSigners>,
    /// Whether the default StorageClass is ours, and where its volumes are.
    pub local_storage: LocalStorage,
    /// Backs up and moves local volumes; if missing, requests for that wait for another process.
    pub volume_copies: Option<VolumeCopySettings>,
    /// What Services of type LoadBalancer get. `None` leaves them to another controller.
    pub load_balancer: Option<LoadBalancerSettings>,
    /// Signs the tokens stored in Secrets; if missing, these wait for another controller. It is passed in because the
    /// API issues no tokens without an expiry, and so the signing key stays with the server. Controllers in a separate
    /// process do not fill such Secrets.
    pub token_signer: Option<TokenSigner>,
    /// Tells how old objects are, and when something is due.
    pub clock: Arc<dyn Clock>,
    /// Changes when somebody sets the clock. Then everything that waits for a time is looked at again.
    pub jumps: watch::Receiver<()>,
}

/// Runs all controllers whenever this process holds the lease, until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let election = Election::new(LEASE, &config.identity, config.timings);
        let config = Arc::new(config);
        client::election::run(config.client.clone(), election, shutdown, |term| {
            let config = config.clone();
            async move {
                let tasks = start(&config, &term);
                futures::future::join_all(tasks).await;
            }
        })
        .await;
        Ok(())
    })
}

/// Starts every controller; they stop with `term`.
fn start(config: &Arc<Config>, term: &Shutdown) -> Vec<JoinHandle<()>> {
    let informers = config.informers.clone().unwrap_or_else(|| Informers::new(config.client.clone(), term.clone()));
    let start = |controller: ControllerDescriptor| {
        let make = config.client_for.as_ref().zip(controller.identity);
        let client = make.map_or_else(|| config.client.clone(), |(make, identity)| make(identity));
        controller.start(client, &informers, config.clock.clone(), config.jumps.clone(), term)
    };
    all(config).into_iter().map(start).collect()
}

/// Starts only the controllers that finish deletions, without an election. They suit a server for tests, whose clients
/// play all others.
pub fn start_deletions(client_for: &ClientFor, informers: &Informers, shutdown: &Shutdown) {
    for controller in deletions() {
        let client = controller.identity.map_or_else(|| informers.client().clone(), |identity| client_for(identity));
        controller.start(client, informers, Arc::new(SystemClock), clock::jumps(), shutdown);
    }
}

/// The names of the controllers that this configuration starts, with the ServiceAccounts that they act as.
pub fn names(config: &Config) -> Vec<(&'static str, Option<&'static str>)> {
    all(config).iter().map(|controller| (controller.name, controller.identity)).collect()
}

struct ControllerDescriptor {
    /// The ServiceAccount that it acts as. Without one, it uses the client of the whole process.
    identity: Option<&'static str>,
    /// The source of its Events.
    name: &'static str,
    run: Box<dyn Fn(ControllerContext) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>,
}

impl ControllerDescriptor {
    fn new<F, Fut>(identity: impl Into<Option<&'static str>>, name: &'static str, run: F) -> Self
    where
        F: Fn(ControllerContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Error>> + Send + 'static,
    {
        Self { identity: identity.into(), name, run: Box::new(move |context| Box::pin(run(context))) }
    }

    fn start(
        self,
        client: Client,
        informers: &Informers,
        clock: Arc<dyn Clock>,
        jumps: watch::Receiver<()>,
        term: &Shutdown,
    ) -> JoinHandle<()> {
        let Self { name, run, .. } = self;
        let recorder = Recorder::new(client.clone(), name, "", term);
        let context =
            ControllerContext { client, informers: informers.clone(), recorder, clock, jumps, shutdown: term.clone() };
        supervise(name, term, move || run(context.clone()))
    }
}

fn deletions() -> [ControllerDescriptor; 4] {
    [
        ControllerDescriptor::new("pvc-protection-controller", "pvc-protection-controller", protection::claims),
        ControllerDescriptor::new("pv-protection-controller", "pv-protection-controller", protection::volumes),
        ControllerDescriptor::new("namespace-controller", "namespace-controller", namespace::run),
        ControllerDescriptor::new("generic-garbage-collector", "garbage-collector-controller", garbage::run),
    ]
}

fn all(config: &Config) -> Vec<ControllerDescriptor> {
    let mut all = vec![
        ControllerDescriptor::new("deployment-controller", "deployment-controller", deployment::run),
        ControllerDescriptor::new("replicaset-controller", "replicaset-controller", {
            let spare_pods = config.spare_pods;
            move |context| replicaset::run::<ReplicaSet>(context, spare_pods)
        }),
        ControllerDescriptor::new("replication-controller", "replication-controller", |context| {
            replicaset::run::<ReplicationController>(context, None)
        }),
        ControllerDescriptor::new("statefulset-controller", "statefulset-controller", statefulset::run),
        ControllerDescriptor::new("daemon-set-controller", "daemonset-controller", daemonset::run),
        ControllerDescriptor::new("job-controller", "job-controller", job::run),
        ControllerDescriptor::new("cronjob-controller", "cronjob-controller", cronjob::run),
        ControllerDescriptor::new(
            "ttl-after-finished-controller",
            "ttl-after-finished-controller",
            ttl_after_finished::run,
        ),
        ControllerDescriptor::new("horizontal-pod-autoscaler", "horizontal-pod-autoscaler", autoscaling::run),
        ControllerDescriptor::new("pod-garbage-collector", "pod-garbage-collector", {
            let kept = config.ended_pods_max;
            move |context| pod_gc::run(context, kept)
        }),
        ControllerDescriptor::new("disruption-controller", "controllermanager", disruption::run),
        ControllerDescriptor::new(
            "clusterrole-aggregation-controller",
            "clusterrole-aggregation-controller",
            cluster_roles::run,
        ),
        ControllerDescriptor::new("persistent-volume-binder", "persistentvolume-controller", volume::binder::run),
        ControllerDescriptor::new("attachdetach-controller", "attachdetach-controller", volume::attach::run),
        ControllerDescriptor::new("ephemeral-volume-controller", "ephemeral_volume", volume::ephemeral::run),
        ControllerDescriptor::new("expand-controller", "volume_expand", volume::expand::run),
        ControllerDescriptor::new(
            "volumeattributesclass-protection-controller",
            "volumeattributesclass-protection-controller",
            protection::classes::run,
        ),
        ControllerDescriptor::new("endpointslice-controller", "endpoint-slice-controller", endpoint::slices::run),
        ControllerDescriptor::new("endpoint-controller", "endpoint-controller", endpoint::endpoints::run),
        ControllerDescriptor::new(
            "endpointslicemirroring-controller",
            "endpointslicemirroring-controller",
            endpoint::mirroring::run,
        ),
        ControllerDescriptor::new(
            "certificate-controller",
            "certificatesigningrequest-cleaner-controller",
            certificates::clean::run,
        ),
        ControllerDescriptor::new(
            "podcertificaterequestcleaner",
            "podcertificaterequest-cleaner-controller",
            certificates::clean_pods::run,
        ),
        ControllerDescriptor::new("resource-claim-controller", "resource_claim", dynamic_resources::claims::run),
        ControllerDescriptor::new(
            "device-taint-eviction-controller",
            dynamic_resources::eviction::NAME,
            dynamic_resources::eviction::run,
        ),
        ControllerDescriptor::new("legacy-service-account-token-cleaner", legacy_token::NAME, legacy_token::run),
        ControllerDescriptor::new("ttl-controller", "ttl-controller", node::ttl::run),
        ControllerDescriptor::new("token-cleaner", "token-cleaner-controller", bootstrap::run),
        ControllerDescriptor::new("service-account-controller", "service-account-controller", service_account::run),
        ControllerDescriptor::new("service-cidrs-controller", "service-cidrs-controller", service_cidr::run),
        ControllerDescriptor::new(
            "validatingadmissionpolicy-status-controller",
            "validatingadmissionpolicy-status",
            policy_types::run,
        ),
        ControllerDescriptor::new(
            "storage-version-migrator-controller",
            "storage-version-migrator-controller",
            migration::run,
        ),
        ControllerDescriptor::new(certificates::publish::NAME, certificates::publish::NAME, {
            let pem = config.root_ca_pem.clone();
            move |context| certificates::publish::run(context, pem.clone())
        }),
        ControllerDescriptor::new("root-ca-cert-publisher", "root-ca-cert-publisher", {
            let pem = config.root_ca_pem.clone();
            move |context| root_ca::run(context, pem.clone())
        }),
        ControllerDescriptor::new("node-controller", "node-controller", {
            let grace = config.node_grace;
            move |context| node::lifecycle::run(context, grace)
        }),
        ControllerDescriptor::new("node-controller", "taint-eviction-controller", node::eviction::run),
        ControllerDescriptor::new("node-controller", node::suspicion::NAME, node::suspicion::run),
        ControllerDescriptor::new("node-controller", permit::fencing::NAME, permit::fencing::run),
        ControllerDescriptor::new(permit::annotator::NAME, permit::annotator::NAME, permit::annotator::run),
        ControllerDescriptor::new("resourcequota-controller", "resourcequota-controller", quota::run),
    ];
    all.extend(deletions());
    if let Some(signers) = config.signers.clone() {
        let identity = "certificate-controller";
        let reserved = signers.reserved.clone();
        all.push(ControllerDescriptor::new(identity, "certificate-controller", move |context| {
            certificates::sign::run(context, signers.clone())
        }));
        all.push(ControllerDescriptor::new(
            identity,
            "certificatesigningrequest-approving-controller",
            move |context| certificates::approve::run(context, reserved.clone()),
        ));
        all.push(ControllerDescriptor::new(identity, "node-identity-controller", certificates::identity::run));
    }
    if let Some(sign) = config.token_signer.clone() {
        let pem = config.root_ca_pem.clone();
        // As upstream, it has no ServiceAccount: it would depend on itself for the token.
        all.push(ControllerDescriptor::new(None, "tokens-controller", move |context| {
            service_account_token::run(context, pem.clone(), sign.clone())
        }));
    }
    let storage = config.local_storage.clone();
    let cluster = config.volume_copies.as_ref().map(|settings| settings.cluster.clone());
    all.push(ControllerDescriptor::new("local-path-provisioner", volume::local::NAME, move |context| {
        volume::local::run(context, storage.clone(), cluster.clone())
    }));
    if let Some(settings) = config.volume_copies.clone() {
        let run = move |context| volume::copies::run(context, settings.clone());
        all.push(ControllerDescriptor::new(volume::copies::NAME, volume::copies::NAME, run));
    }
    if let Some(forecast) = config.forecast.clone() {
        // A forecast lists many kinds, which only the client of the whole process may do.
        all.push(ControllerDescriptor::new(None, node::lost::NAME, move |context| {
            node::lost::run(context, forecast.clone())
        }));
    }
    if let Some(settings) = config.load_balancer.clone() {
        all.push(ControllerDescriptor::new("service-controller", load_balancer::NAME, move |context| {
            load_balancer::run(context, settings.clone())
        }));
    }
    if let Some(cidr) = config.cluster_cidr {
        all.push(ControllerDescriptor::new("node-controller", "cidrAllocator", move |context| {
            node::ipam::run(context, cidr)
        }));
    }
    all
}
