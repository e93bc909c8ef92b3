//! The registered drivers of dynamic resources, and whether they can be reached.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::http::handshake_http2;
use dra::health::v1::NodeWatchResourcesResponse;
use k8s_openapi::api::core::v1::ResourceHealth;
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};

use super::ClaimManager;
use super::health::HealthReports;
use super::state::PreparedDevice;

/// Delays between attempts to reach a driver.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The delay before asking for the health of devices again.
const REPORT_RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("DRA driver {0} is not registered")]
pub struct UnknownDriver(String);

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid supported gRPC versions of DRA driver plugin: none of services supported by the plugin ({0:?}) are supported by the kubelet ({known:?})",
    known = dra::SERVICES
)]
pub struct UnknownServices(Vec<String>);

pub fn check_services(services: &[String]) -> Result<(), UnknownServices> {
    let is_known = |service: &String| dra::SERVICES.contains(&service.as_str());
    if services.iter().any(is_known) { Ok(()) } else { Err(UnknownServices(services.to_vec())) }
}

/// A process of a driver. While a driver is updated, it can have two.
#[derive(Clone, Debug)]
pub struct DriverProcess {
    client: dra::PluginClient,
    health: Option<dra::HealthClient>,
    endpoint: PathBuf,
    /// The socket that registered it.
    registration: PathBuf,
    is_connected: bool,
    reports: Arc<Mutex<HealthReports>>,
}

impl DriverProcess {
    pub fn new(endpoint: &Path, registration: &Path, services: &[String]) -> Result<Self, UnknownServices> {
        let channel = csi::connect(endpoint);
        let client = dra::PluginClient::new(channel.clone(), services);
        Ok(Self {
            client: client.ok_or_else(|| UnknownServices(services.to_vec()))?,
            health: dra::HealthClient::new(channel, services),
            endpoint: endpoint.to_owned(),
            registration: registration.to_owned(),
            is_connected: false,
            reports: Arc::default(),
        })
    }
}

#[derive(Default)]
pub struct DraDrivers {
    /// In the order of their registration. A driver without plugins was registered and is gone.
    by_name: Mutex<BTreeMap<String, Vec<DriverProcess>>>,
    /// Wakes the loop that deletes the devices of absent drivers.
    pub(super) changed: Notify,
}

impl DraDrivers {
    /// Returns the newest plugin that can be reached, or else the newest.
    pub fn get(&self, name: &str) -> Result<dra::PluginClient, UnknownDriver> {
        let all = self.by_name.lock();
        let plugins = all.get(name).map(Vec::as_slice).unwrap_or_default();
        let found = plugins.iter().rev().find(|plugin| plugin.is_connected).or(plugins.last());
        found.map(|plugin| plugin.client.clone()).ok_or_else(|| UnknownDriver(name.to_owned()))
    }

    pub fn add(&self, name: &str, plugin: DriverProcess) {
        self.by_name.lock().entry(name.to_owned()).or_default().push(plugin);
        self.changed.notify_one();
    }

    /// Removes the plugin that this socket registered, if it is one, and returns its driver.
    pub(super) fn remove(&self, registration: &Path) -> Option<String> {
        let mut all = self.by_name.lock();
        let is_it = |plugin: &DriverProcess| plugin.registration == registration;
        let (driver, plugins) = all.iter_mut().find(|(_, plugins)| plugins.iter().any(is_it))?;
        plugins.retain(|plugin| !is_it(plugin));
        self.changed.notify_one();
        Some(driver.clone())
    }

    /// Notes whether a plugin can be reached.
    fn connected(&self, registration: &Path, is_connected: bool) {
        let mut all = self.by_name.lock();
        let plugins = all.values_mut().flatten().filter(|plugin| plugin.registration == registration);
        plugins.for_each(|plugin| plugin.is_connected = is_connected);
        self.changed.notify_one();
    }

    /// All drivers that have registered since the start, and whether they can be reached.
    pub(super) fn presence(&self) -> Vec<(String, bool)> {
        let all = self.by_name.lock();
        all.iter().map(|(name, plugins)| (name.clone(), plugins.iter().any(|plugin| plugin.is_connected))).collect()
    }

    /// The health of a device for the container's status.
    pub fn health_of(&self, driver: &str, device: &PreparedDevice) -> ResourceHealth {
        let all = self.by_name.lock();
        let now = Instant::now();
        let mut plugins = all.get(driver).into_iter().flatten().rev();
        let report = plugins.find_map(|plugin| plugin.reports.lock().of(&device.pool, &device.name, now));
        let (health, message) = report.unwrap_or(("Unknown", None));
        let id = device.cdi.first().cloned();
        ResourceHealth {
            resource_id: id.unwrap_or_else(|| format!("{driver}/{}/{}", device.pool, device.name)),
            health: Some(health.to_owned()),
            message,
        }
    }
}

/// Follows a registered plugin: its connection, and the health of its devices. `notify` wakes the pod with a UID.
pub async fn follow(claims: &ClaimManager, notify: impl Fn(&str), name: &str, plugin: &DriverProcess) {
    let tell = || claims.users_of(name).iter().for_each(|pod| notify(pod));
    tokio::join!(follow_connection(&claims.drivers, plugin), follow_health(plugin, tell));
}

/// Holds a connection, which ends with the driver's process. Its socket can outlive it.
async fn follow_connection(drivers: &DraDrivers, plugin: &DriverProcess) {
    let mut backoff = Backoff::new(RETRY, RETRY_MAX);
    loop {
        if let Ok(stream) = UnixStream::connect(&plugin.endpoint).await {
            let held = handshake_http2(Box::new(stream)).await;
            if let Ok((_sender, connection)) = held {
                drivers.connected(&plugin.registration, true);
                backoff.reset();
                // The reason does not matter.
                let _ = connection.await;
                drivers.connected(&plugin.registration, false);
            }
        }
        backoff.wait().await;
    }
}

/// Calls `tell` whenever the health of devices has changed.
async fn follow_health(plugin: &DriverProcess, tell: impl Fn()) {
    let Some(health) = &plugin.health else { return };
    loop {
        match health.watch().await {
            Ok(stream) => {
                let ended = read_reports(stream, &plugin.reports, &tell).await;
                tracing::debug!(endpoint = %plugin.endpoint.display(), ?ended, "no more reports of the health of devices");
                plugin.reports.lock().forget_all();
                tell();
            }
            Err(status) if status.code() == Code::Unimplemented => return,
            Err(error) => {
                tracing::debug!(endpoint = %plugin.endpoint.display(), %error, "cannot ask for the health of devices");
            }
        }
        tokio::time::sleep(REPORT_RETRY).await;
    }
}

async fn read_reports(
    mut stream: Streaming<NodeWatchResourcesResponse>,
    reports: &Mutex<HealthReports>,
    tell: &impl Fn(),
) -> Result<(), Status> {
    loop {
        let expiry = reports.lock().expiry();
        let next = match expiry {
            Some(at) => tokio::time::timeout_at(at, stream.message()).await,
            None => Ok(stream.message().await),
        };
        let has_changed = match next {
            Ok(message) => match message? {
                Some(report) => reports.lock().add(report, Instant::now()),
                None => return Ok(()),
            },
            Err(_) => {
                reports.lock().forget_old(Instant::now());
                true
            }
        };
        if has_changed {
            tell();
        }
    }
}
