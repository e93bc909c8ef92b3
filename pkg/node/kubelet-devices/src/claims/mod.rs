//! Dynamic resources: the devices of the ResourceClaims that pods refer to, prepared by the drivers on this node.
//!
//! Start reading at [`ClaimManager::prepare`], then [`state`] (pure: who uses which devices) and [`drivers`].

mod drivers;
mod health;
mod names;
mod slices;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use client::Api;
use device_plugin::pod_resources::{CdiDevice, ClaimResource, DynamicResource};
use dra::v1;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kubelet_base::checkpoint::{PATIENCE_WITH_KEPT, PodObjectCheckpoint};
use kubelet_base::pod::PodExt as _;
use kubelet_base::turns::{KeyedMutex, Turn};
use parking_lot::Mutex;

use self::drivers::{DraDrivers, UnknownDriver};
use self::state::{ClaimEntry, ClaimState, PreparedDevice};

pub use self::drivers::{DriverProcess, UnknownServices, check_services, follow};
pub use self::slices::run;

/// Upstream's timeout for a driver.
const LIMIT: Duration = Duration::from_secs(45);
const FIRST_ANSWER: Duration = Duration::from_secs(10);

/// The reason why a pod's devices are not ready, or not released. Users see the messages in Events, so most are
/// upstream's.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("pod \"{0}\": ResourceClaim not created yet")]
    NotCreated(String),
    #[error("this node has no API server; ResourceClaim {0} cannot be read")]
    NoServer(String),
    #[error("fetch ResourceClaim {name}: {source}")]
    Fetch {
        name: String,
        #[source]
        source: kube::Error,
    },
    #[error("fetch ResourceClaim {0}: timed out waiting for the condition")]
    Timeout(String),
    #[error("ResourceClaim {claim} was not created for pod {pod} (pod is not owner)")]
    Owner { claim: String, pod: String },
    #[error("pod {pod} is not allowed to use ResourceClaim {claim}")]
    NotReserved { pod: String, claim: String },
    #[error("ResourceClaim {0}: not allocated")]
    NotAllocated(String),
    #[error(
        "old ResourceClaim with same name {name} and different UID {uid} still exists (previous pod force-deleted?!)"
    )]
    Replaced { name: String, uid: String },
    #[error("ResourceClaim {0} is not prepared")]
    NotPrepared(String),
    #[error(transparent)]
    Driver(#[from] UnknownDriver),
    #[error("{call}: {source}")]
    Call {
        call: &'static str,
        #[source]
        source: csi::Error,
    },
    #[error("{call} failed for ResourceClaim {claim}: {why}")]
    Refused { call: &'static str, claim: String, why: String },
    #[error("{call} skipped {count} ResourceClaims")]
    Skipped { call: &'static str, count: usize },
}

/// The claims of this node's pods.
pub struct ClaimManager {
    client: Option<client::Client>,
    state: Mutex<ClaimState>,
    pub drivers: DraDrivers,
    /// A claim is prepared and released by one pod at a time.
    turns: KeyedMutex,
}

impl ClaimManager {
    pub fn open(root_dir: &Path, client: Option<client::Client>) -> Self {
        let state = Mutex::new(ClaimState::open(root_dir.join("claims.json")));
        Self { client, state, drivers: DraDrivers::default(), turns: KeyedMutex::default() }
    }

    /// Whether all claims of the pod are known, and its containers can get their devices.
    pub fn knows(&self, pod: &Pod) -> bool {
        let Ok(wanted) = names::of_pod(pod) else { return false };
        let state = self.state.lock();
        wanted
            .iter()
            .all(|wanted| state.get(pod.namespace(), &wanted.name).is_some_and(|of| of.pods.contains(pod.uid())))
    }

    /// Lets the drivers prepare the devices of all claims of a pod. Claims that are prepared already are left alone.
    pub async fn prepare(&self, pod: &Pod, given: Option<&PodObjectCheckpoint>) -> Result<(), ClaimError> {
        let wanted = names::of_pod(pod)?;
        if wanted.is_empty() {
            return Ok(());
        }
        let _turns = self.turns(wanted.iter().map(|wanted| state::key(pod.namespace(), &wanted.name)).collect()).await;
        let mut entries = Vec::new();
        // Nothing is noted until everything is right, so that a pod with a wrong claim can be deleted without drivers.
        for wanted in &wanted {
            let claim = self.read(pod.namespace(), &wanted.name, given).await?;
            names::check(pod, &claim, wanted)?;
            let entry = ClaimEntry::of(&claim).ok_or_else(|| ClaimError::NotAllocated(wanted.name.clone()))?;
            entry.drivers.keys().try_for_each(|driver| self.drivers.get(driver).map(drop))?;
            entries.push(entry);
        }
        let keys: Vec<String> = entries.iter().map(ClaimEntry::key).collect();
        let batches = self.state.lock().enter(pod.uid(), entries)?;
        for (driver, claims) in batches {
            self.prepare_with(&driver, claims).await?;
        }
        self.state.lock().finish(&keys);
        Ok(())
    }

    async fn prepare_with(&self, driver: &str, claims: Vec<v1::Claim>) -> Result<(), ClaimError> {
        const CALL: &str = "NodePrepareResources";
        let plugin = self.drivers.get(driver)?;
        let response = csi::call(LIMIT, plugin.prepare(claims.clone())).await;
        let mut response = response.map_err(|source| ClaimError::Call { call: CALL, source })?.claims;
        let errors = response.iter().map(|(uid, result)| (uid.as_str(), result.error.as_str())).collect();
        check_answer(CALL, &claims, &errors)?;
        let mut state = self.state.lock();
        for claim in &claims {
            let devices = response.remove(&claim.uid).unwrap_or_default().devices;
            state.set_devices(claim, driver, devices.into_iter().map(PreparedDevice::from).collect());
        }
        Ok(())
    }

    /// Lets the drivers release the devices that only this pod used. Its containers are gone.
    pub async fn unprepare(&self, uid: &str) -> Result<(), ClaimError> {
        const CALL: &str = "NodeUnprepareResources";
        let keys = self.state.lock().keys_of(uid);
        if keys.is_empty() {
            return Ok(());
        }
        let _turns = self.turns(keys).await;
        let batches = self.state.lock().leaving(uid);
        for (driver, claims) in batches {
            let plugin = self.drivers.get(&driver)?;
            let response = csi::call(LIMIT, plugin.unprepare(claims.clone())).await;
            let response = response.map_err(|source| ClaimError::Call { call: CALL, source })?.claims;
            let errors = response.iter().map(|(uid, result)| (uid.as_str(), result.error.as_str())).collect();
            check_answer(CALL, &claims, &errors)?;
        }
        self.state.lock().leave(uid);
        Ok(())
    }

    /// The UIDs of the pods with claims.
    pub fn users(&self) -> BTreeSet<String> {
        self.state.lock().users()
    }

    /// The names of the container's devices in the Container Device Interface.
    pub fn devices(&self, pod: &Pod, container: &Container) -> Result<Vec<String>, ClaimError> {
        let mut found = Vec::new();
        let state = self.state.lock();
        for wanted in names::of_container(pod, container)? {
            let claim = state.get(pod.namespace(), &wanted.claim);
            let claim = claim.ok_or_else(|| ClaimError::NotPrepared(wanted.claim.clone()))?;
            for (_, device) in claim.devices(&wanted.request) {
                found.extend(device.cdi.iter().filter(|id| !found.contains(*id)).cloned().collect::<Vec<_>>());
            }
        }
        Ok(found)
    }

    /// The container's claims with their devices, for the pod-resources socket.
    pub fn listed(&self, pod: &Pod, container: &Container) -> Vec<DynamicResource> {
        let state = self.state.lock();
        let listed = |wanted: names::OfContainer| {
            let devices = state.get(pod.namespace(), &wanted.claim)?.devices(&wanted.request);
            let claim_resources = devices.map(|(driver, device)| ClaimResource {
                cdi_devices: device.cdi.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
                driver_name: driver.to_owned(),
                pool_name: device.pool.clone(),
                device_name: device.name.clone(),
            });
            let claim_name = wanted.claim.clone();
            let claim_namespace = pod.namespace().to_owned();
            Some(DynamicResource { claim_name, claim_namespace, claim_resources: claim_resources.collect() })
        };
        names::of_container(pod, container).unwrap_or_default().into_iter().filter_map(listed).collect()
    }

    /// The health of the container's devices, by claim and request.
    pub fn health(&self, pod: &Pod, container: &Container) -> Vec<ResourceStatus> {
        let state = self.state.lock();
        let wanted = names::of_container(pod, container).unwrap_or_default().into_iter();
        let status = |wanted: names::OfContainer| {
            let devices = state.get(pod.namespace(), &wanted.claim)?.devices(&wanted.request);
            let mut resources: Vec<_> =
                devices.map(|(driver, device)| self.drivers.health_of(driver, device)).collect();
            // Devices can share a CDI name, and the API refuses an id that appears twice. The worst health counts.
            let rank = |health: Option<&str>| {
                ["Unhealthy", "Unknown"].iter().position(|bad| Some(*bad) == health).unwrap_or(2)
            };
            resources.sort_by_key(|one| (one.resource_id.clone(), rank(one.health.as_deref())));
            resources.dedup_by(|later, first| later.resource_id == first.resource_id);
            (!resources.is_empty()).then_some(ResourceStatus { name: wanted.title, resources: Some(resources) })
        };
        wanted.filter_map(status).collect()
    }

    /// Forgets the plugin that this socket registered, if it is one. `notify` wakes the pods with its devices.
    pub fn forget(&self, registration: &Path, notify: impl Fn(&str)) {
        if let Some(driver) = self.drivers.remove(registration) {
            tracing::info!(driver, "DRA driver unregistered");
            self.users_of(&driver).iter().for_each(|pod| notify(pod));
        }
    }

    /// The UIDs of the pods that have devices of a driver.
    fn users_of(&self, driver: &str) -> BTreeSet<String> {
        self.state.lock().users_of(driver)
    }

    /// Takes the turns of several claims, always in the same order.
    async fn turns(&self, keys: BTreeSet<String>) -> Vec<Turn> {
        let mut turns = Vec::new();
        for key in keys {
            turns.push(self.turns.of(&key).await);
        }
        turns
    }

    /// Reads a claim from the server, or its stored copy if the server does not respond. Nodes may not watch claims.
    async fn read(
        &self,
        namespace: &str,
        name: &str,
        given: Option<&PodObjectCheckpoint>,
    ) -> Result<ResourceClaim, ClaimError> {
        let Some(client) = &self.client else { return Err(ClaimError::NoServer(name.to_owned())) };
        let file = format!("resourceclaims-{name}");
        let kept = given.and_then(|given| given.recall::<ResourceClaim>(&file));
        let patience = if kept.is_some() { PATIENCE_WITH_KEPT } else { FIRST_ANSWER };
        let claims: Api<ResourceClaim> = Api::namespaced(client.clone(), namespace);
        let failure = match tokio::time::timeout(patience, claims.get(name)).await {
            Ok(Ok(claim)) => {
                if let Some(given) = given {
                    given.keep(&file, &claim);
                }
                return Ok(claim);
            }
            Ok(Err(source @ kube::Error::Api(_))) => return Err(ClaimError::Fetch { name: name.to_owned(), source }),
            Ok(Err(source)) => ClaimError::Fetch { name: name.to_owned(), source },
            Err(_) => ClaimError::Timeout(name.to_owned()),
        };
        kept.ok_or(failure)
    }
}

/// Checks that a driver has handled every claim of a request. `errors` are those in its response, by UID.
fn check_answer(call: &'static str, claims: &[v1::Claim], errors: &BTreeMap<&str, &str>) -> Result<(), ClaimError> {
    let error = |claim: &v1::Claim| errors.get(claim.uid.as_str()).copied();
    if let Some((claim, why)) = claims.iter().find_map(|claim| Some((claim, error(claim).filter(|e| !e.is_empty())?))) {
        return Err(ClaimError::Refused { call, claim: claim.name.clone(), why: why.to_owned() });
    }
    match claims.iter().filter(|claim| error(claim).is_none()).count() {
        0 => Ok(()),
        count => Err(ClaimError::Skipped { call, count }),
    }
}

#[cfg(test)]
mod tests;
