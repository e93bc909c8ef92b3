//! The scheduler's configuration file: `KubeSchedulerConfiguration` of `kubescheduler.config.k8s.io/v1`.
//! See <https://kubernetes.io/docs/reference/scheduling/config/>.
//!
//! Every fault is reported with the path of its field. A setting that has no effect here is refused unless it is
//! upstream's default.
//!
//! It must not know pods and nodes. It is a crate of its own because the scheduler is optimised for speed, which takes
//! twice as long to compile. Start reading at [`Configuration::read`].

mod affinity;
pub mod arguments;
mod connection;
mod extenders;
mod fields;
pub mod plugins;
#[cfg(test)]
mod tests;
mod tls;

use std::time::Duration;

use apimachinery::decode::decode_yaml_file;
use apimachinery::field::{Error, Path};
pub use arguments::PluginArguments;
pub use connection::{ClientConnection, LeaderElection, RateLimit};
pub use extenders::ExtenderConfig;
use fields::{ConfigFaults, ConfigFields};

pub use tls::ExtenderTls;

/// The name of the profile for pods that name none.
pub const DEFAULT_SCHEDULER: &str = "default-scheduler";

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";
/// Upstream's default.
const PARALLELISM: i64 = 16;

#[derive(Clone, Debug)]
pub struct Configuration {
    pub leader_election: LeaderElection,
    pub client_connection: ClientConnection,
    pub backoff: PodBackoff,
    pub profiles: Vec<ProfileSettings>,
    pub extenders: Vec<ExtenderConfig>,
}

/// The wait before a pod is tried again: it doubles with each failure, from the first to the last value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodBackoff {
    pub initial: Duration,
    pub max: Duration,
}

impl Default for PodBackoff {
    fn default() -> Self {
        Self { initial: Duration::from_secs(1), max: Duration::from_secs(10) }
    }
}

/// The settings for the pods with one `spec.schedulerName`.
#[derive(Clone, Debug, PartialEq)]
pub struct ProfileSettings {
    pub scheduler_name: String,
    /// The share of nodes that is examined in a large cluster; `None` lets it shrink as the cluster grows.
    pub percentage_of_nodes_to_score: Option<usize>,
    pub plugins: plugins::EnabledPlugins,
    pub arguments: PluginArguments,
}

impl Default for ProfileSettings {
    fn default() -> Self {
        Self {
            scheduler_name: DEFAULT_SCHEDULER.to_owned(),
            percentage_of_nodes_to_score: None,
            plugins: plugins::EnabledPlugins::default(),
            arguments: PluginArguments::default(),
        }
    }
}

impl Default for Configuration {
    fn default() -> Self {
        Self {
            leader_election: LeaderElection::default(),
            client_connection: ClientConnection::default(),
            backoff: PodBackoff::default(),
            profiles: vec![ProfileSettings::default()],
            extenders: Vec::new(),
        }
    }
}

/// All faults of a file, one a line.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct InvalidConfiguration(Vec<String>);

impl Configuration {
    /// Reads a file, YAML or JSON.
    ///
    /// # Errors
    ///
    /// Reports every fault.
    pub fn read(bytes: &[u8]) -> Result<Self, InvalidConfiguration> {
        let decoded =
            decode_yaml_file(bytes).map_err(|error| InvalidConfiguration(vec![error.message().to_owned()]))?;
        if !decoded.object.is_object() {
            return Err(InvalidConfiguration(vec![format!("not a {KIND}")]));
        }
        let faults = ConfigFaults::default();
        for path in &decoded.duplicates {
            faults.add(Error::forbidden(&Path::new(path), "given more than once"));
        }
        let configuration = Self::read_fields(&mut ConfigFields::new(&decoded.object, Path::default(), &faults));
        let faults = faults.into_list();
        if faults.is_empty() {
            Ok(configuration)
        } else {
            Err(InvalidConfiguration(faults.iter().map(ToString::to_string).collect()))
        }
    }

    fn read_fields(fields: &mut ConfigFields<'_>) -> Self {
        for (name, wanted) in [("apiVersion", API_VERSION), ("kind", KIND)] {
            if fields.required(name) != wanted && fields.value(name).is_some() {
                fields.choice(name, &[wanted]);
            }
        }
        // Decisions are made one after the other, and there are no profiling endpoints.
        only_default(fields, "parallelism", PARALLELISM);
        fields.flag("enableProfiling");
        fields.flag("enableContentionProfiling");
        // Informers start when this process leads.
        fields.flag("delayCacheUntilActive");
        let mut profiles = read_profiles(fields);
        let (extenders, unchecked) = extenders::read(fields);
        for profile in &mut profiles {
            profile.arguments.fit.ignored_resources.extend(unchecked.iter().cloned());
        }
        Self {
            leader_election: LeaderElection::read(fields),
            client_connection: ClientConnection::read(fields),
            backoff: PodBackoff::read(fields),
            profiles,
            extenders,
        }
    }
}

/// Refuses every other value than upstream's default.
fn only_default(fields: &mut ConfigFields<'_>, name: &'static str, default: i64) {
    if fields.integer(name, 1..=i32::MAX.into()).is_some_and(|value| value != default) {
        fields.fault(Error::forbidden(&fields.path(name), "has no effect in Coracle; remove it"));
    }
}

impl PodBackoff {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let defaults = Self::default();
        let mut seconds = |name| {
            let seconds = fields.integer(name, 1..=u32::MAX.into());
            seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs()))
        };
        let initial = seconds("podInitialBackoffSeconds").unwrap_or(defaults.initial);
        let max = seconds("podMaxBackoffSeconds").unwrap_or(defaults.max);
        if max < initial {
            let path = fields.path("podMaxBackoffSeconds");
            let fault = "must be greater than or equal to podInitialBackoffSeconds";
            fields.fault(Error::invalid(&path, max.as_secs(), fault));
        }
        Self { initial, max }
    }
}

fn read_profiles(fields: &mut ConfigFields<'_>) -> Vec<ProfileSettings> {
    let percentage = |fields: &mut ConfigFields<'_>| {
        let percentage = fields.integer("percentageOfNodesToScore", 0..=100);
        percentage.and_then(|percentage| usize::try_from(percentage).ok())
    };
    let general = percentage(fields);
    let mut profiles: Vec<ProfileSettings> = Vec::new();
    for mut profile in fields.objects("profiles") {
        let name = match profile.value("schedulerName") {
            // The default of a single profile; several ones are distinguished by their names.
            None => DEFAULT_SCHEDULER,
            Some(_) => profile.required("schedulerName"),
        };
        if profiles.iter().any(|other| other.scheduler_name == name) {
            profile.fault(Error::duplicate(&profile.path("schedulerName"), name));
        }
        profiles.push(ProfileSettings {
            scheduler_name: name.to_owned(),
            // 0 stands for the default.
            percentage_of_nodes_to_score: percentage(&mut profile).or(general).filter(|percentage| *percentage > 0),
            plugins: plugins::EnabledPlugins::read(&mut profile),
            arguments: PluginArguments::read(&mut profile),
        });
    }
    if profiles.is_empty() {
        let percentage_of_nodes_to_score = general.filter(|percentage| *percentage > 0);
        profiles.push(ProfileSettings { percentage_of_nodes_to_score, ..ProfileSettings::default() });
    }
    profiles
}
