//! Flags for the images of a node and for its private containerd, and the command `coracle image`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand, value_parser};
use kubelet_base::settings::ImageGc;
use kubelet_images::images::CredentialProviders;
use kubelet_images::registries::{RegistriesFile, RegistriesFileError};

use crate::output_format::StoreOutputFormat;
use crate::parsers::parse_duration;
use crate::scope::{CLUSTER, MACHINE};

const REGISTRIES: &str = "/etc/coracle/registries.yaml";
const DROP_INS: &str = "/etc/coracle/containerd.d";

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Images")]
pub struct ImageOptions {
    /// Nodes fetch images from each other. Agents follow the servers at their next start
    #[arg(long, add = CLUSTER.for_agents())]
    pub embedded_registry: bool,
    /// Images from `coracle image import` also satisfy the pull policy Always, which is the default for the tag latest
    #[arg(long, add = MACHINE)]
    pub prefer_imported_images: bool,
    /// CredentialProviderConfig file with programs that provide logins for registries [default:
    /// credentialprovider/config.yaml in --data-dir if it exists]
    #[arg(long, value_name = "FILE", add = MACHINE)]
    image_credential_provider_config: Option<PathBuf>,
    /// Directory with those programs [default: credentialprovider/bin in --data-dir]
    #[arg(long, value_name = "DIR", add = MACHINE)]
    image_credential_provider_bin_dir: Option<PathBuf>,
    /// Use of the images' disk in percent above which the node removes unused images
    #[arg(long, value_name = "PERCENT", default_value_t = 85, value_parser = value_parser!(u8).range(..=100))]
    #[arg(add = MACHINE)]
    image_gc_high_threshold: u8,
    /// Use in percent at which it stops removing them
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = value_parser!(u8).range(..=100))]
    #[arg(add = MACHINE)]
    image_gc_low_threshold: u8,
    /// Time for which a new image is never removed
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration, add = MACHINE)]
    minimum_image_ttl_duration: Duration,
    /// Remove an image when no pod has used it for so long, such as 168h; 0s keeps it until the disk fills
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration, add = MACHINE)]
    image_maximum_gc_age: Duration,
}

impl ImageOptions {
    pub fn collection(&self) -> ImageGc {
        ImageGc {
            high_threshold: self.image_gc_high_threshold,
            low_threshold: self.image_gc_low_threshold,
            min_age: self.minimum_image_ttl_duration,
            max_age: Some(self.image_maximum_gc_age).filter(|age| !age.is_zero()),
            ..ImageGc::default()
        }
    }

    pub fn providers(&self, data_dir: &std::path::Path) -> anyhow::Result<CredentialProviders> {
        let usual = data_dir.join("credentialprovider");
        let found = Some(usual.join("config.yaml")).filter(|file| file.exists());
        let Some(config) = self.image_credential_provider_config.clone().or(found) else {
            return Ok(CredentialProviders::default());
        };
        let programs = self.image_credential_provider_bin_dir.clone().unwrap_or_else(|| usual.join("bin"));
        CredentialProviders::read(&config, &programs).with_context(|| config.display().to_string())
    }
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Private containerd")]
pub struct ContainerdOptions {
    /// File with mirrors, certificates and logins of registries [default: /etc/coracle/registries.yaml if it exists]
    #[arg(long, value_name = "FILE", add = MACHINE)]
    private_registry: Option<PathBuf>,
    /// Never ask a registry itself if it has mirrors
    #[arg(long, add = MACHINE)]
    disable_default_registry_endpoint: bool,
    /// Directory whose *.toml files add to containerd's configuration [default: /etc/coracle/containerd.d]
    #[arg(long, value_name = "DIR", add = MACHINE)]
    containerd_config_dir: Option<PathBuf>,
    /// Runtime for pods without a RuntimeClass: crun, nvidia, runsc, or one from those files [default: runc]
    #[arg(long, value_name = "NAME", env = "CORACLE_DEFAULT_RUNTIME", add = MACHINE)]
    pub default_runtime: Option<String>,
    /// containerd's snapshotter [default: overlayfs, or native where that does not work]
    #[arg(long, value_name = "NAME", add = MACHINE)]
    pub snapshotter: Option<String>,
    /// Image of the first process of each pod [default: a built-in one, which needs no registry]
    #[arg(long, value_name = "IMAGE", value_parser = parse_image, add = MACHINE)]
    pub pause_image: Option<String>,
    /// Label containers for SELinux
    #[arg(long, add = MACHINE)]
    pub selinux: bool,
}

impl ContainerdOptions {
    pub fn registries(&self) -> Result<RegistriesFile, RegistriesFileError> {
        let path = self.private_registry.clone().unwrap_or_else(|| REGISTRIES.into());
        RegistriesFile::open(path, self.private_registry.is_some(), self.disable_default_registry_endpoint)
    }

    pub fn drop_in_dir(&self) -> anyhow::Result<PathBuf> {
        let Some(given) = &self.containerd_config_dir else { return Ok(DROP_INS.into()) };
        std::fs::read_dir(given).with_context(|| format!("--containerd-config-dir {}", given.display()))?;
        Ok(given.clone())
    }

    /// The flags of this group that are given.
    pub fn given(&self) -> Vec<&'static str> {
        let all = [
            ("--private-registry", self.private_registry.is_some()),
            ("--disable-default-registry-endpoint", self.disable_default_registry_endpoint),
            ("--containerd-config-dir", self.containerd_config_dir.is_some()),
            ("--default-runtime", self.default_runtime.is_some()),
            ("--snapshotter", self.snapshotter.is_some()),
            ("--pause-image", self.pause_image.is_some()),
            ("--selinux", self.selinux),
        ];
        all.into_iter().filter_map(|(flag, is_given)| is_given.then_some(flag)).collect()
    }
}

fn parse_image(text: &str) -> Result<String, String> {
    apimachinery::image::normalize(text).ok_or_else(|| "not the name of an image".to_owned())
}

#[derive(Clone, Debug, Args)]
pub struct ImageArguments {
    /// Configuration file of the node, used to find its runtime [default: /etc/coracle/config.yaml if it exists]
    #[arg(long, short = 'c', global = true, value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// Directory for all state
    #[arg(
        long,
        short = 'd',
        global = true,
        value_name = "DIR",
        env = "CORACLE_DATA_DIR",
        default_value = "/var/lib/coracle"
    )]
    pub data_dir: PathBuf,
    /// Directory for sockets
    #[arg(long, global = true, value_name = "DIR", default_value = "/run/coracle")]
    pub run_dir: PathBuf,
    /// Socket of the node's containerd [default: that of the private one]
    #[arg(long, global = true, value_name = "SOCKET")]
    pub container_runtime_endpoint: Option<String>,
    #[command(subcommand)]
    pub command: ImageCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ImageCommand {
    /// Import the images of an archive from docker save, or of an OCI archive; gzip, zstd, bzip2 and lz4 work
    Import {
        /// The archive, or - for standard input
        file: PathBuf,
    },
    /// List the images of this node
    #[command(visible_alias = "list")]
    Ls {
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Remove tags from this node, and each image with its last tag
    #[command(visible_alias = "remove")]
    Rm {
        /// Names with tags, or IDs
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Remove the images that no pod of this node uses, except those from `coracle image import` or the images directory
    Prune,
}
