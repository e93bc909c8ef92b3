//! Which claims are prepared, with which devices, and for which pods. It is saved, because containers outlive the
//! kubelet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use apimachinery::json;
use component_base::durable;
use dra::v1;
use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim};
use serde::{Deserialize, Serialize};

use super::ClaimError;

/// The version of the file's format.
const FORMAT: u32 = 1;

/// A device that a driver has prepared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedDevice {
    /// The requests that the device is for; none means all.
    pub requests: Vec<String>,
    pub pool: String,
    pub name: String,
    /// Its names in the Container Device Interface.
    pub cdi: Vec<String>,
}

impl From<v1::Device> for PreparedDevice {
    fn from(device: v1::Device) -> Self {
        let v1::Device { request_names, pool_name, device_name, cdi_device_ids } = device;
        Self { requests: request_names, pool: pool_name, name: device_name, cdi: cdi_device_ids }
    }
}

/// What a driver does for a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverClaimState {
    pub devices: Vec<PreparedDevice>,
    /// The driver has nothing to release.
    pub is_left: bool,
}

/// A claim on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimEntry {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The UIDs of the pods that use it.
    pub pods: BTreeSet<String>,
    pub drivers: BTreeMap<String, DriverClaimState>,
    /// Whether all drivers have prepared it since the kubelet started. A restart may be that of the machine, so drivers
    /// are asked again before the next pod starts.
    #[serde(skip)]
    pub is_prepared: bool,
}

/// The name of a claim in the book.
pub fn key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

impl ClaimEntry {
    /// The entry of a claim without users. `None` if the claim is not allocated.
    pub fn of(claim: &ResourceClaim) -> Option<Self> {
        let devices = claim.status.as_ref()?.allocation.as_ref()?.devices.as_ref();
        let mut results: BTreeMap<String, Vec<&DeviceRequestAllocationResult>> = BTreeMap::new();
        for result in devices.iter().flat_map(|devices| devices.results.iter().flatten()) {
            results.entry(result.driver.clone()).or_default().push(result);
        }
        // A driver is needed unless all its devices do without the call.
        let skips = |results: &[&DeviceRequestAllocationResult], call: &str| {
            let mut skipped = results.iter().map(|result| result.skip_node_operations.iter().flatten());
            skipped.all(|mut operations| operations.any(|operation| operation == call || operation == "*"))
        };
        results.retain(|_, results| !skips(results, "NodePrepareResources"));
        let share = |(driver, results): (String, Vec<_>)| {
            (driver, DriverClaimState { devices: Vec::new(), is_left: skips(&results, "NodeUnprepareResources") })
        };
        Some(Self {
            namespace: claim.metadata.namespace.clone().unwrap_or_default(),
            name: claim.metadata.name.clone().unwrap_or_default(),
            uid: claim.metadata.uid.clone().unwrap_or_default(),
            pods: BTreeSet::new(),
            drivers: results.into_iter().map(share).collect(),
            is_prepared: false,
        })
    }

    pub fn key(&self) -> String {
        key(&self.namespace, &self.name)
    }

    fn as_request(&self) -> v1::Claim {
        v1::Claim { namespace: self.namespace.clone(), uid: self.uid.clone(), name: self.name.clone() }
    }

    /// The devices for a request, or all if it is empty, with their drivers.
    pub fn devices(&self, request: &str) -> impl Iterator<Item = (&str, &PreparedDevice)> {
        // A subrequest is named after its request.
        let request = request.split('/').next().unwrap_or_default().to_owned();
        let all =
            self.drivers.iter().flat_map(|(driver, share)| share.devices.iter().map(|one| (driver.as_str(), one)));
        all.filter(move |(_, device)| {
            request.is_empty() || device.requests.is_empty() || device.requests.contains(&request)
        })
    }
}

/// The claims of a call to each driver.
pub type Batches = BTreeMap<String, Vec<v1::Claim>>;

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct ClaimCheckpoint {
    version: u32,
    claims: Vec<ClaimEntry>,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error("its format has version {0}, and this kubelet knows only {FORMAT}")]
    Format(u32),
}

#[derive(Debug)]
pub struct ClaimState {
    file: PathBuf,
    claims: BTreeMap<String, ClaimEntry>,
}

impl ClaimState {
    /// Reads the file. Claims of running pods are entered again if that is impossible.
    pub fn open(file: PathBuf) -> Self {
        let claims = read(&file).unwrap_or_else(|error| {
            let aside = file.with_extension("unreadable");
            tracing::error!(file = %file.display(), %error, kept = %aside.display(), "cannot read which ResourceClaims are prepared; asking their drivers again");
            if let Err(error) = std::fs::rename(&file, &aside) {
                tracing::warn!(%error, "cannot keep the unreadable file");
            }
            Vec::new()
        });
        Self { file, claims: claims.into_iter().map(|claim| (claim.key(), claim)).collect() }
    }

    fn save(&self) {
        let saved = ClaimCheckpoint { version: FORMAT, claims: self.claims.values().cloned().collect() };
        let written = serde_json::to_vec(&saved).map_err(std::io::Error::from);
        let written =
            written.and_then(|bytes| durable::write_private(&self.file, &bytes).map_err(std::io::Error::from));
        if let Err(error) = written {
            tracing::error!(%error, file = %self.file.display(), "cannot save which ResourceClaims are prepared");
        }
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&ClaimEntry> {
        self.claims.get(&key(namespace, name))
    }

    /// Notes that a pod uses the claims, before any driver is called: whatever happens, they are released later. Returns
    /// the claims that have yet to be prepared.
    pub fn enter(&mut self, pod: &str, wanted: Vec<ClaimEntry>) -> Result<Batches, ClaimError> {
        let replaced = |new: &ClaimEntry| self.claims.get(&new.key()).filter(|old| old.uid != new.uid);
        if let Some(old) = wanted.iter().find_map(replaced) {
            return Err(ClaimError::Replaced { name: old.name.clone(), uid: old.uid.clone() });
        }
        let mut batches = Batches::new();
        for new in wanted {
            let entry = self.claims.entry(new.key()).or_insert(new);
            entry.pods.insert(pod.to_owned());
            for driver in entry.drivers.keys().filter(|_| !entry.is_prepared) {
                let batch = batches.entry(driver.clone()).or_default();
                // A pod can refer to a claim twice.
                if !batch.iter().any(|claim| claim.uid == entry.uid) {
                    batch.push(entry.as_request());
                }
            }
        }
        self.save();
        Ok(batches)
    }

    pub fn set_devices(&mut self, claim: &v1::Claim, driver: &str, devices: Vec<PreparedDevice>) {
        let entry = self.claims.get_mut(&key(&claim.namespace, &claim.name));
        if let Some(share) = entry.and_then(|entry| entry.drivers.get_mut(driver)) {
            share.devices = devices;
        }
    }

    /// Notes that all drivers have prepared these claims.
    pub fn finish(&mut self, keys: &[String]) {
        for key in keys {
            if let Some(entry) = self.claims.get_mut(key) {
                entry.is_prepared = true;
            }
        }
        self.save();
    }

    pub fn keys_of(&self, pod: &str) -> BTreeSet<String> {
        self.claims.iter().filter(|(_, claim)| claim.pods.contains(pod)).map(|(key, _)| key.clone()).collect()
    }

    /// The claims to release when the pod is gone: those that no other pod uses.
    pub fn leaving(&mut self, pod: &str) -> Batches {
        let mut batches = Batches::new();
        for claim in self.claims.values_mut().filter(|claim| claim.pods.len() == 1 && claim.pods.contains(pod)) {
            // If only some drivers release it, it is not ready for the next pod.
            claim.is_prepared = false;
            for (driver, _) in claim.drivers.iter().filter(|(_, share)| !share.is_left) {
                batches.entry(driver.clone()).or_default().push(claim.as_request());
            }
        }
        batches
    }

    pub fn leave(&mut self, pod: &str) {
        self.claims.retain(|_, claim| !claim.pods.remove(pod) || !claim.pods.is_empty());
        self.save();
    }

    pub fn users(&self) -> BTreeSet<String> {
        self.claims.values().flat_map(|claim| claim.pods.iter().cloned()).collect()
    }

    pub fn users_of(&self, driver: &str) -> BTreeSet<String> {
        let claims = self.claims.values().filter(|claim| claim.drivers.contains_key(driver));
        claims.flat_map(|claim| claim.pods.iter().cloned()).collect()
    }
}

fn read(file: &Path) -> Result<Vec<ClaimEntry>, ReadError> {
    #[derive(Deserialize)]
    struct CheckpointVersion {
        version: u32,
    }
    let bytes = match std::fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        outcome => outcome?,
    };
    let CheckpointVersion { version } = json::from_slice(&bytes)?;
    if version != FORMAT {
        return Err(ReadError::Format(version));
    }
    Ok(json::from_slice::<ClaimCheckpoint>(&bytes)?.claims)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::json;

    use super::*;

    fn claim(name: &str, uid: &str, results: &serde_json::Value) -> ClaimEntry {
        let claim = json!({"metadata": {"namespace": "n", "name": name, "uid": uid},
            "status": {"allocation": {"devices": {"results": results}}}});
        ClaimEntry::of(&serde_json::from_value(claim).expect("a claim")).expect("an allocation")
    }

    fn result(driver: &str, skipped: &[&str]) -> serde_json::Value {
        json!({"driver": driver, "pool": "p", "device": "d", "request": "r", "skipNodeOperations": skipped})
    }

    fn names(batches: &Batches) -> Vec<String> {
        let one = |(driver, claims): (&String, &Vec<v1::Claim>)| {
            format!("{driver}: {}", claims.iter().map(|claim| claim.name.as_str()).collect::<Vec<_>>().join(" "))
        };
        batches.iter().map(one).collect()
    }

    #[test]
    fn a_claim_is_prepared_for_its_first_pod_and_released_with_its_last() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("claims.json");
        let mut state = ClaimState::open(file.clone());
        let shared = || claim("shared", "1", &json!([result("a", &[]), result("b", &[])]));
        let own = || claim("own", "2", &json!([result("a", &[])]));
        assert_eq!(
            names(&state.enter("one", vec![shared(), own(), shared()]).unwrap()),
            ["a: shared own", "b: shared"]
        );
        // Nothing was prepared yet, so the next attempt asks for the same.
        assert_eq!(names(&state.enter("one", vec![shared(), own()]).unwrap()), ["a: shared own", "b: shared"]);
        let device =
            PreparedDevice { requests: vec!["r".into()], cdi: vec!["a/x=1".into()], ..PreparedDevice::default() };
        state.set_devices(&shared().as_request(), "a", vec![device]);
        state.finish(&["n/shared".into(), "n/own".into()]);
        assert!(state.enter("two", vec![shared()]).unwrap().is_empty());
        let replaced = state.enter("three", vec![claim("own", "3", &json!([]))]).expect_err("another claim");
        assert!(replaced.to_string().contains("different UID 2"), "{replaced}");

        // After a restart, the devices are known, and drivers are asked again.
        let mut state = ClaimState::open(file.clone());
        let devices =
            |state: &ClaimState, request| state.get("n", "shared").map_or(0, |claim| claim.devices(request).count());
        assert_eq!([devices(&state, ""), devices(&state, "r/sub"), devices(&state, "other")], [1, 1, 0]);
        assert_eq!(names(&state.enter("two", vec![shared()]).unwrap()), ["a: shared", "b: shared"]);

        assert_eq!(names(&state.leaving("one")), ["a: own"]);
        state.leave("one");
        assert_eq!(
            (state.keys_of("one").len(), names(&state.leaving("two"))),
            (0, vec!["a: shared".into(), "b: shared".into()])
        );
        state.leave("two");
        assert!(ClaimState::open(file.clone()).users().is_empty());
        assert_eq!(std::fs::metadata(file).expect("saved").permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn drivers_can_do_without_calls() {
        let all = json!([
            result("a", &["*"]),
            result("b", &["NodeUnprepareResources"]),
            result("c", &["*"]),
            result("c", &[])
        ]);
        let mut state = ClaimState::open("/nonexistent/claims.json".into());
        assert_eq!(names(&state.enter("one", vec![claim("x", "1", &all)]).unwrap()), ["b: x", "c: x"]);
        assert_eq!(names(&state.leaving("one")), ["c: x"]);
    }

    #[test]
    fn an_unreadable_file_is_kept_aside() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("claims.json");
        for text in ["{", "{\"version\": 2, \"claims\": {}}", "{\"version\": 1}"] {
            std::fs::write(&file, text).expect("written");
            assert!(read(&file).is_err(), "{text}");
            assert!(ClaimState::open(file.clone()).claims.is_empty());
            assert_eq!(std::fs::read_to_string(file.with_extension("unreadable")).expect("kept"), text);
        }
    }
}
