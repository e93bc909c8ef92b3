//! The scheduler and the controllers, in the server's process or in processes of their own.

use std::sync::Arc;
use std::time::Duration;

use client::Client;
use client::election::ElectionTimings;
use component_base::Shutdown;
use component_base::clock::{self, SystemClock};
use component_base::task::supervise_to_end;
use controller::lost_nodes::LostNodeForecast;
use families::PerFamily;
use ipnet::IpNet;
use tokio::task::JoinHandle;

pub fn start_scheduler(config: scheduler::Config, shutdown: &Shutdown) -> JoinHandle<()> {
    shutdown.spawn(scheduler::run(config, shutdown.clone()))
}

/// What differs between controllers in a server's process and in one of their own.
#[derive(Clone)]
pub struct ControllerSetup {
    pub client: Client,
    pub client_for: Option<controller::ClientFor>,
    pub cluster_cidr: PerFamily<IpNet>,
    pub root_ca_pem: String,
    pub node_grace: Duration,
    pub spare_pods: Option<controller::SparePods>,
    pub ended_pods_max: usize,
    /// Distinguishes processes that want the same Lease.
    pub identity: String,
    pub failover: Option<availability::FailoverSettings>,
    pub signers: Option<controller::CsrSigners>,
    pub token_signer: Option<controller::TokenSigner>,
    pub local_storage: controller::LocalStorage,
    pub volume_copies: Option<controller::VolumeCopySettings>,
    /// `None` leaves Services of type LoadBalancer to another controller.
    pub load_balancer: Option<controller::LoadBalancerSettings>,
}

pub fn start_controllers(
    controllers: ControllerSetup,
    timings: ElectionTimings,
    shutdown: &Shutdown,
) -> JoinHandle<()> {
    let config = controller::Config {
        client: controllers.client,
        client_for: controllers.client_for,
        informers: None,
        cluster_cidr: Some(controllers.cluster_cidr),
        identity: controllers.identity,
        root_ca_pem: controllers.root_ca_pem,
        timings,
        node_grace: controllers.node_grace,
        spare_pods: controllers.spare_pods,
        ended_pods_max: controllers.ended_pods_max,
        forecast: controllers
            .failover
            .map(|settings| Arc::new(availability::EventForecaster { settings }) as Arc<dyn LostNodeForecast>),
        signers: controllers.signers,
        token_signer: controllers.token_signer,
        local_storage: controllers.local_storage,
        volume_copies: controllers.volume_copies,
        load_balancer: controllers.load_balancer,
        clock: Arc::new(SystemClock),
        jumps: clock::jumps(),
    };
    let stop = shutdown.clone();
    supervise_to_end("controllers", shutdown, move || controller::run(config.clone(), stop.clone()))
}
