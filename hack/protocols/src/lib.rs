//! Generates Rust code from the protocols in `api/`, without protoc. The code is committed, because the generators would
//! take a large part of a first build.

use std::path::Path;

use anyhow::Context as _;
use tonic_prost_build::Builder;

/// The protocols of one crate.
pub struct Protocols {
    /// The crate below `pkg/`. Its code is in `src/generated`.
    pub package: &'static str,
    /// The directory below `api/`.
    directory: &'static str,
    files: &'static [&'static str],
    configure: fn(Builder) -> Builder,
}

pub const ALL: [Protocols; 5] = [
    Protocols {
        package: "node/cri",
        directory: "cri",
        files: &[
            "runtime.proto",
            "containerd-events.proto",
            "containerd-content.proto",
            "containerd-images.proto",
            "containerd-leases.proto",
            "containerd-snapshots.proto",
        ],
        // Many readers share a container's status, so clones must be cheap.
        configure: |builder| builder.build_server(false).btree_map("."),
    },
    Protocols {
        package: "volumes/csi",
        directory: "csi",
        files: &["csi.proto", "registration.proto"],
        configure: |builder| builder.btree_map("."),
    },
    Protocols {
        package: "node/device-plugin",
        directory: "device-plugin",
        files: &["api.proto", "pod-resources.proto"],
        configure: |builder| builder.btree_map("."),
    },
    Protocols {
        package: "node/dra",
        directory: "dra",
        files: &["v1.proto", "v1beta1.proto", "health-v1.proto", "health-v1alpha1.proto"],
        configure: |builder| builder.btree_map("."),
    },
    Protocols {
        package: "store/raft",
        directory: "peer/v1",
        files: &["peer.proto"],
        // Slices entries and records out of the received buffer instead of copying them.
        configure: |builder| builder.bytes("."),
    },
];

impl Protocols {
    /// Writes one file for each protobuf package to `output`.
    pub fn generate(&self, repository: &Path, output: &Path) -> anyhow::Result<()> {
        let directory = repository.join("api").join(self.directory);
        let descriptors = protox::compile(self.files, [&directory]).with_context(|| directory.display().to_string())?;
        std::fs::create_dir_all(output).with_context(|| output.display().to_string())?;
        let builder = tonic_prost_build::configure().build_transport(false).emit_rerun_if_changed(false);
        (self.configure)(builder).out_dir(output).compile_fds(descriptors)?;
        Ok(())
    }

    /// Returns the directory of the committed code.
    pub fn committed(&self, repository: &Path) -> std::path::PathBuf {
        repository.join("pkg").join(self.package).join("src/generated")
    }
}
