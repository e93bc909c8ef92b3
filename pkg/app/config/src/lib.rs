//! Flags and configuration files. Names, defaults and meanings follow k3s where it has the same flag.
//!
//! It starts nothing. Start reading at [`Cli`], then [`config_file`]; [`effective`] finds the settings of a service.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand};
use families::PerFamily;
use ipnet::IpNet;

mod acme;
pub mod authentication;
pub mod availability;
pub mod backups;
pub mod bucket_choice;
pub mod cluster;
mod cluster_bucket;
pub mod cluster_wide;
pub mod config_file;
mod config_flags;
pub mod config_keys;
mod config_sources;
mod config_values;
pub mod dev;
pub mod effective;
pub mod environment_file;
pub mod envtest;
pub mod files;
pub mod from_k3s;
mod given_flags;
pub mod images;
pub mod import;
pub mod invocation;
pub mod joining;
pub mod k3s;
pub mod keys;
pub mod log_filter;
mod lost_nodes;
pub mod machine;
pub mod manual;
pub mod names;
pub mod network;
mod node;
pub mod offsite;
pub mod openrc;
mod output_format;
mod parsers;
pub mod plain_directory;
pub mod portable;
pub mod reconnect;
pub mod recover;
pub mod recovery_file;
mod recovery_flags;
mod recovery_text;
mod resources;
pub mod runtime_config;
pub mod scheduler;
mod scope;
pub mod security;
pub mod settings;
mod shared_settings;
pub mod snapshots;
pub mod store;
mod trusted_proxies;
pub mod unit;
pub mod user_kubeconfig;
pub mod virtual_addresses;
pub mod volumes;

pub use joining::{AgentOptions, MemberOptions, TokenArguments};
pub use network::NetworkOptions;
pub use node::{NodeOptions, ShutdownGraceError};
pub use scheduler::SchedulerOptions;
pub use settings::SettingsOptions;
use snapshots::{ResetOptions, SnapshotArguments, SnapshotOptions};

use crate::scope::{CLUSTER, CLUSTER_LOOPS, MACHINE};

#[derive(Debug, Parser)]
#[command(name = "coracle", version, about = "Lightweight Kubernetes in one binary", max_term_width = 100)]
#[command(
    after_help = "To start a cluster with one node, run `coracle server`, then `coracle kubectl get nodes`. For a development cluster, run `coracle dev up`."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // parsed once
pub enum Command {
    /// Run a server: the control plane and, unless --disable-agent is given, a node
    Server(ServerOptions),
    /// Run a worker node that joins existing servers
    Agent(AgentOptions),
    /// Create and use development clusters on this machine
    #[command(subcommand)]
    Dev(dev::DevCommand),
    /// Stand in for etcd and kube-apiserver in the tests of operators
    Envtest(envtest::EnvtestOptions),
    /// Install, change and upgrade all machines of a cluster from one file, over SSH
    Cluster(cluster::ClusterArguments),
    /// Remove or replace a machine, let this one join again, or list its data
    #[command(subcommand)]
    Machine(machine::MachineCommand),
    /// Print the administrator's kubeconfig for another computer
    Kubeconfig(machine::KubeconfigOptions),
    /// Show the servers and all problems of the cluster, with remedies; fails for those of servers, backups and volumes
    Status(store::StatusOptions),
    /// Write an archive about the cluster and this machine for a bug report, without secrets
    BugReport(store::BugReportOptions),
    /// Tell this machine's server or agent the new addresses of the servers, if it cannot find them
    Reconnect(reconnect::ReconnectOptions),
    /// Predict what the loss of each node would do to its workloads; exits with 3 if one would stay down
    Availability(availability::AvailabilityOptions),
    /// Show the health of the store, or check the files of a stopped server
    Store(store::StoreArguments),
    /// Create, list, delete and replace join tokens
    Token(TokenArguments),
    /// Check, replace and revoke certificates and the key of ServiceAccount tokens
    Certificate(keys::CertificateArguments),
    /// Encrypt Secrets in the store, and replace their key
    SecretsEncrypt(keys::SecretsArguments),
    /// Import, list and remove the images of this node
    Image(images::ImageArguments),
    /// Save, list, delete, restore, test and export snapshots of the cluster
    #[command(alias = "etcd-snapshot")]
    Snapshot(SnapshotArguments),
    /// List local volumes, move them to another node, and keep standby copies
    Volume(volumes::VolumeArguments),
    /// Set up, take, list and test backups of the cluster and its data
    Backup(backups::BackupArguments),
    /// Undo a deletion or an upgrade, or recover from the loss of a node or of all machines; prints a plan and asks first
    #[command(mut_args(recover::adapt_flag), after_help = recover::EXAMPLES)]
    Recover(recover::RecoverOptions),
    /// Copy the objects and local volumes of another cluster, such as one of k3s, into this one
    Import(import::ImportArguments),
    /// Run only the scheduler, against any API server
    Scheduler(SchedulerOptions),
    /// Run only the controllers, against any API server
    ControllerManager(ControllerOptions),
    /// Run kubectl as the cluster's administrator
    Kubectl(PassthroughArgs),
    /// Run crictl on the node's container runtime
    Crictl(PassthroughArgs),
    /// Run containerd's ctr on the node's containers
    Ctr(PassthroughArgs),
    /// Check whether this machine can run a node
    CheckConfig(CheckOptions),
    /// Print and check the settings of this machine's server or agent, or change those of the cluster
    Settings(SettingsOptions),
    /// Print the version
    Version {
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: store::StoreOutputFormat,
    },
    /// Print a shell completion script
    Completion {
        /// bash, elvish, fish, powershell or zsh
        shell: clap_complete::Shell,
    },
    /// Check a configuration file for `coracle cluster apply`
    #[command(hide = true)]
    CheckSettings {
        /// The command that would read it
        #[arg(value_parser = ["server", "agent"])]
        role: String,
        /// The configuration file
        file: PathBuf,
    },
    /// Check the settings and files of the next start, for `install.sh` and other commands
    #[command(hide = true)]
    CheckStart {
        /// server or agent with flags [default: this machine's service]
        #[arg(last = true)]
        command: Vec<std::ffi::OsString>,
    },
    /// Do the work of install.sh, coracle-killall and coracle-uninstall
    #[command(hide = true, subcommand)]
    Installer(machine::InstallerCommand),
    /// Stop the pods of this node whose permits end; the node starts it
    #[command(hide = true)]
    Guard {
        /// The guard's directory
        directory: PathBuf,
    },
    /// Run a process of a development cluster; `coracle dev` starts it
    #[command(hide = true, subcommand)]
    DevProcess(dev::DevProcess),
    /// Do one job on local volumes; the node starts it
    #[command(hide = true)]
    VolumeWorker,
    /// Print the manual page docs/reference/flags.md
    #[command(hide = true)]
    Flags {
        /// Print docs/reference/k3s-settings.md instead
        #[arg(long)]
        k3s: bool,
    },
}

#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = k3s::help())]
pub struct ServerOptions {
    #[command(flatten)]
    given: given_flags::GivenFlags,
    #[command(subcommand)]
    pub action: Option<joining::ServerAction>,
    #[command(flatten)]
    pub common: CommonOptions,
    #[command(flatten)]
    pub api: ApiOptions,
    #[command(flatten)]
    pub virtual_addresses: virtual_addresses::VirtualAddressOptions,
    #[command(flatten)]
    pub proxies_in_front: trusted_proxies::TrustedProxyOptions,
    #[command(flatten)]
    pub acme: acme::AcmeOptions,
    #[command(flatten)]
    pub authentication: authentication::AuthenticationOptions,
    #[command(flatten)]
    pub authorization: security::AuthorizationOptions,
    #[command(flatten)]
    pub audit: security::AuditOptions,
    #[command(flatten)]
    pub encryption: security::EncryptionOptions,
    #[command(flatten)]
    pub network: NetworkOptions,
    #[command(flatten)]
    pub member: MemberOptions,
    #[command(flatten)]
    pub store: store::StoreOptions,
    #[command(flatten)]
    pub reset: ResetOptions,
    #[command(flatten)]
    pub snapshots: SnapshotOptions,
    #[command(flatten)]
    pub offsite: offsite::OffsiteOptions,
    #[command(flatten)]
    pub volumes: volumes::VolumeCopyOptions,
    #[command(flatten)]
    pub monitor: lost_nodes::MonitorOptions,
    #[command(flatten)]
    pub tolerations: lost_nodes::TolerationOptions,
    #[command(flatten)]
    pub node: NodeOptions,
    /// Do not run a node in this process
    #[arg(long, help_heading = "Parts", add = MACHINE)]
    pub disable_agent: bool,
    /// Run only the store, to give other servers a quorum: no node, no scheduler, no controllers, and the API only on
    /// 127.0.0.1
    #[arg(long, requires = "server", conflicts_with = "non_voting", help_heading = "Parts", add = MACHINE)]
    pub disable_apiserver: bool,
    /// Do not run the scheduler in this process
    #[arg(long, help_heading = "Parts", add = MACHINE)]
    pub disable_scheduler: bool,
    /// KubeSchedulerConfiguration file for the scheduler: profiles, plugins and their arguments,
    /// extenders
    #[arg(long, value_name = "FILE", value_parser = scheduler::read_for_server, help_heading = "Parts")]
    #[arg(add = CLUSTER_LOOPS.file())]
    pub scheduler_config: Option<Arc<scheduler_config::Configuration>>,
    /// Do not run the controllers in this process
    #[arg(long, help_heading = "Parts", add = MACHINE)]
    pub disable_controller_manager: bool,
    /// Do not install the charts of HelmChart objects
    #[arg(long, help_heading = "Parts", add = CLUSTER)]
    pub disable_helm_controller: bool,
    /// Image that runs Helm for HelmCharts without a jobImage
    #[arg(long, value_name = "IMAGE", default_value = addons::helm::DEFAULT_IMAGE, help_heading = "Parts")]
    #[arg(add = CLUSTER_LOOPS)]
    pub helm_job_image: String,
    /// Registry of the default --helm-job-image, instead of Docker Hub
    #[arg(long, value_name = "HOST", help_heading = "Parts", add = CLUSTER_LOOPS)]
    pub system_default_registry: Option<String>,
    /// Directory for new local volumes; it replaces the default in the ConfigMap kube-system/local-path-config [default:
    /// that of the ConfigMap, at first storage in --data-dir]
    #[arg(long, value_name = "DIR", value_parser = parsers::parse_volume_directory, help_heading = "Parts")]
    #[arg(add = CLUSTER_LOOPS)]
    pub default_local_storage_path: Option<String>,
    /// Packaged components to leave out: dns, proxy, network-policy, ingress (Ingresses and Gateways, with the classes coracle),
    /// servicelb (addresses for Services of type LoadBalancer), local-storage (with its StorageClasses local-path and standby),
    /// built-in-pods (the pods of DNS and the Ingress controller under another network plugin),
    /// runtimes (RuntimeClasses for the nodes' runtimes), peer-checks (this node avoids machines that it cannot reach), offline-secrets (this server keeps encrypted copies
    /// of its pods' Secrets and tokens, for a boot without a quorum), spare-pods (a Deployment's pod on a lost node gets another
    /// one at once). In a machine's flags and files, dns, proxy, network-policy and ingress concern only that machine
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = PARTS, help_heading = "Parts")]
    #[arg(add = CLUSTER.except(&["dns", "ingress", "network-policy", "offline-secrets", "peer-checks", "proxy"]))]
    pub disable: Vec<String>,
    /// Parts that agents leave out from their next start, whatever their own flags say: dns, network-policy, proxy
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = ["dns", "network-policy", "proxy"], help_heading = "Parts")]
    #[arg(add = CLUSTER.for_agents())]
    pub disable_on_agents: Vec<String>,
    #[arg(skip)]
    pub is_rehearsal: bool,
    #[arg(skip)]
    pub off_everywhere: Vec<String>,
}

impl ServerOptions {
    /// The TCP ports that the parts of a server listen on, except those of the Ingress controller.
    pub fn tcp_ports(&self) -> impl Iterator<Item = u16> {
        let always = [self.api.https_listen_port, self.member.peer_port, self.node.kubelet_port, proxy::HEALTH_PORT];
        let for_metrics = [self.api.scheduler_port, self.api.controller_manager_port];
        always.into_iter().chain(for_metrics).filter(|port| *port != 0)
    }

    /// Turns off all parts that a store-only server or a rehearsal lacks, so that it can share a file with the others.
    pub fn with_implied(mut self) -> Self {
        if self.disable_apiserver {
            (self.disable_agent, self.disable_scheduler, self.disable_controller_manager) = (true, true, true);
            self.disable.push("ingress".to_owned());
        }
        if backup::rehearsal::is_marked(&self.common.data_dir) {
            self.keep_from_production();
        }
        self
    }

    /// A rehearsal may have production's configuration, with its bucket, shared directory, addresses, servers and CA.
    fn keep_from_production(&mut self) {
        self.is_rehearsal = true;
        self.offsite.bucket.is_read_only = true;
        self.snapshots.disable_snapshots = true;
        self.volumes.volume_backups = false;
        self.virtual_addresses = virtual_addresses::VirtualAddressOptions::default();
        self.acme.acme_email = None;
        self.api.advertise_address = None;
        self.member.server = None;
        self.member.token = joining::TokenOptions { token: None, token_file: None };
    }

    /// The address on which the API listens.
    pub fn api_address(&self) -> IpAddr {
        if self.disable_apiserver { Ipv4Addr::LOCALHOST.into() } else { self.api.bind_address }
    }
}

/// The values of `--disable`. Agents accept all, so that they can share a file with servers.
const PARTS: [&str; 11] = [
    "built-in-pods",
    "dns",
    "ingress",
    "local-storage",
    "network-policy",
    "offline-secrets",
    "peer-checks",
    "proxy",
    "runtimes",
    "servicelb",
    "spare-pods",
];

#[derive(Clone, Debug, Args)]
pub struct CommonOptions {
    /// Configuration file; every flag is also a key in it [default: /etc/coracle/config.yaml if it exists]
    #[arg(long, short = 'c', value_name = "FILE", env = "CORACLE_CONFIG_FILE", add = MACHINE)]
    pub config: Option<PathBuf>,
    /// Directory for all state
    #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
    // containerd and the runtime resolve relative paths from other directories.
    #[arg(add = MACHINE, value_parser = PathBufValueParser::new().try_map(std::path::absolute))]
    pub data_dir: PathBuf,
    /// Log level (info, debug) or filter, such as info,kubelet=debug
    #[arg(long, value_name = "FILTER", env = "CORACLE_LOG_LEVEL", default_value = "info", add = MACHINE)]
    pub log_level: String,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "API server")]
pub struct ApiOptions {
    /// IP address to listen on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED), add = MACHINE)]
    pub bind_address: IpAddr,
    /// Port to listen on
    #[arg(long, value_name = "PORT", default_value_t = 6443, add = MACHINE)]
    pub https_listen_port: u16,
    /// Port for the scheduler's metrics; 0 for none
    #[arg(long, value_name = "PORT", default_value_t = 10259, add = MACHINE)]
    pub scheduler_port: u16,
    /// Port for the controllers' metrics; 0 for none
    #[arg(long, value_name = "PORT", default_value_t = 10257, add = MACHINE)]
    pub controller_manager_port: u16,
    /// IP address at which pods and nodes reach this server [default: --node-external-ip, or the node's address]
    #[arg(long, value_name = "IP", add = MACHINE)]
    pub advertise_address: Option<IpAddr>,
    /// Additional host name or IP address for the serving certificate; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parsers::parse_certificate_name)]
    #[arg(add = CLUSTER_LOOPS.adding_up())]
    pub tls_san: Vec<String>,
    /// Path of the administrator's kubeconfig that the server writes
    #[arg(
        long,
        short = 'o',
        value_name = "FILE",
        env = "CORACLE_KUBECONFIG_OUTPUT",
        default_value = "/etc/coracle/coracle.yaml"
    )]
    #[arg(add = MACHINE)]
    pub write_kubeconfig: PathBuf,
    /// Name of the cluster, the user and the context in that kubeconfig [default: coracle, with the user coracle-admin]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(add = MACHINE)]
    pub write_kubeconfig_name: Option<String>,
    /// File mode of that kubeconfig, in octal
    #[arg(long, value_name = "MODE", default_value = "600", value_parser = parse_mode, add = MACHINE)]
    pub write_kubeconfig_mode: u32,
    /// Group of that kubeconfig, by its name in /etc/group or its number
    #[arg(long, value_name = "GROUP", value_parser = parse_group, add = MACHINE)]
    pub write_kubeconfig_group: Option<u32>,
    /// Optional API version to serve, such as scheduling.k8s.io/v1beta1=true, or api/all=true; may be repeated
    #[arg(long, value_name = "VERSION=BOOL", value_delimiter = ',', value_parser = runtime_config::parse)]
    #[arg(add = CLUSTER)]
    pub runtime_config: Vec<(String, bool)>,
}

/// Flags of a component that runs as a separate process.
#[derive(Clone, Debug, Args)]
pub struct LoopOptions {
    /// Kubeconfig with the API server's address and the credentials
    #[arg(long, value_name = "FILE", env = "KUBECONFIG")]
    pub kubeconfig: PathBuf,
    /// Log level (info, debug) or filter, such as info,scheduler=debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log_level: String,
}

#[derive(Clone, Debug, Args)]
pub struct ControllerOptions {
    #[command(flatten)]
    pub run: LoopOptions,
    /// IP range for pods; each node gets a /24 of it, or a /64 if it is IPv6. One range, or one of each family
    #[arg(long, value_name = "CIDR", default_value = network::CLUSTER_CIDR)]
    pub cluster_cidr: PerFamily<IpNet>,
    /// CA certificates that pods trust for the API server [default: those in the kubeconfig]
    #[arg(long, value_name = "FILE")]
    pub root_ca_file: Option<PathBuf>,
    /// Parts to leave out: spare-pods (a Deployment's pod on a lost node gets another one at once)
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = ["spare-pods"])]
    pub disable: Vec<String>,
    #[command(flatten)]
    pub monitor: lost_nodes::MonitorOptions,
}

/// Arguments that are passed to another program unchanged.
#[derive(Clone, Debug, Args)]
#[command(disable_help_flag = true)]
pub struct PassthroughArgs {
    /// Arguments for the program
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    pub arguments: Vec<std::ffi::OsString>,
}

#[derive(Clone, Debug, Args)]
pub struct CheckOptions {
    /// Configuration file of the server or agent [default: /etc/coracle/config.yaml if it
    /// exists]
    #[arg(long, short = 'c', value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// Directory for all state
    #[arg(long, short = 'd', value_name = "DIR", default_value = "/var/lib/coracle")]
    pub data_dir: PathBuf,
}

fn parse_group(text: &str) -> Result<u32, String> {
    let groups = component_base::files::read_text("/etc/group").map_err(|error| error.to_string())?.unwrap_or_default();
    let listed = groups.lines().find_map(|line| line.strip_prefix(text)?.strip_prefix(':')?.split(':').nth(1));
    listed.unwrap_or(text).parse().map_err(|_| "no such group in /etc/group".to_owned())
}

fn parse_mode(text: &str) -> Result<u32, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode) if mode <= 0o777 => Ok(mode),
        _ => Err("not an octal file mode such as 600 or 644".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_rehearsal_orders_no_certificates() {
        let data = tempfile::tempdir().unwrap();
        let line = ["server", "--acme-email=a@example.com", "--data-dir", data.path().to_str().unwrap()];
        let command = <ServerOptions as clap::Args>::augment_args(clap::Command::new("server"));
        let options =
            <ServerOptions as clap::FromArgMatches>::from_arg_matches(&command.get_matches_from(line)).unwrap();
        assert!(options.clone().with_implied().acme.acme_email.is_some());

        backup::rehearsal::mark(data.path()).unwrap();
        assert_eq!(options.with_implied().acme.acme_email, None);
    }

    #[test]
    fn a_relative_data_directory_becomes_absolute() {
        let command = <ServerOptions as clap::Args>::augment_args(clap::Command::new("server"));
        let matches = command.get_matches_from(["server", "--data-dir=data"]);
        assert_eq!(matches.get_one::<PathBuf>("data_dir"), Some(&std::env::current_dir().unwrap().join("data")));
    }

    #[test]
    fn optional_versions_are_known() {
        let cases = [
            ("scheduling.k8s.io/v1beta1", Ok(true)),
            ("scheduling.k8s.io/v1beta1=false", Ok(false)),
            ("scheduling.k8s.io/v1beta1=1", Err("1 is neither true nor false")),
            (
                "apps/v2=true",
                Err("apps/v2 is not optional; scheduling.k8s.io/v1beta1 and certificates.k8s.io/v1beta1 are"),
            ),
        ];
        for (text, expected) in cases {
            let found = runtime_config::parse(text).map(|(_, wanted)| wanted);
            assert_eq!(found.as_ref().map_err(String::as_str), expected.as_ref().map_err(|why| *why), "{text}");
        }
    }

    #[test]
    fn an_unknown_flag_is_an_error_with_a_suggestion() {
        let error =
            Cli::try_parse_from(["coracle", "server", "--cluster-cdir=10.0.0.0/8"]).expect_err("refused").to_string();
        assert!(error.contains("--cluster-cidr"), "{error}");
    }
}
