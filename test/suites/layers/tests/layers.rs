//! Checks of the whole tree: layers, the users of libraries, and links in the documents.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The layer of each crate, as in `pkg/README.md`. A crate may only depend on crates of lower layers.
const LAYERS: &[(u8, &[&str])] = &[
    (
        0,
        &[
            "apimachinery",
            "component-base",
            "families",
            "timeline",
            "mvcc",
            "cri",
            "csi",
            "device-plugin",
            "dra",
            "pki",
            "netlink",
            "nft",
            "cel",
        ],
    ),
    (
        1,
        &[
            "apiextensions",
            "model",
            "schema",
            "structural",
            "raft",
            "client",
            "failover",
            "pod-rules",
            "cluster-settings",
            "admin-api",
        ],
    ),
    (2, &["apis", "storage", "auth", "admission", "device-allocation", "volume-binding", "component-helpers"]),
    (3, &["audit", "customresources", "fairness", "registry", "backup", "export", "join", "kubelet-base", "guard"]),
    (2, &["scheduler-config"]),
    (2, &["node-conditions", "tunnel"]),
    (3, &["acme", "built-in-pods", "reachability", "volume-api", "workload-needs"]),
    (4, &["gateway-proxy", "volume-copy", "volume-plan"]),
    (4, &["fleet", "offsite", "rotation", "membership", "kubelet-volumes", "kubelet-devices", "kubelet-images"]),
    (
        5,
        &[
            "controller",
            "scheduler",
            "addons",
            "kubelet",
            "proxy",
            "dns",
            "cni",
            "overlay",
            "network-policy",
            "gateway",
            "virtual-ip",
        ],
    ),
    (5, &["apiserver", "backup-coverage", "migrations", "succession", "volume-relay"]),
    (6, &["availability", "health", "host", "import"]),
    (6, &["host-firewall", "pod-checks"]),
    (7, &["config", "recovery"]),
    (8, &["agent", "dev-description"]),
    (9, &["dev-cluster", "installer", "server"]),
    (10, &["cli", "envtest"]),
    (11, &["coracle"]),
];

/// The directories of `pkg`, lowest first. A directory may only depend on those of earlier rows.
const DIRECTORIES: &[&[&str]] = &[
    &["base"],
    &["store"],
    &["api"],
    &["network", "volumes"],
    &["backup"],
    &["control", "node"],
    &["cluster"],
    &["app"],
];

/// It drives the other parts as a command does, so it also uses the directories above its own.
const ABOVE_ITS_DIRECTORY: &str = "recovery";

/// Other crates of layer 0 may use its basic machinery.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("mvcc", "component-base"),
    ("cri", "component-base"),
    ("device-plugin", "component-base"),
    ("netlink", "component-base"),
    ("pki", "component-base"),
    ("cel", "apimachinery"),
    ("netlink", "families"),
    ("nft", "component-base"),
    ("nft", "families"),
];

/// Libraries that only the named crates may use directly.
const ONLY_IN: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("object_store", &["offsite"]),
    ("age", &["offsite"]),
    ("rustic_core", &["volume-copy"]),
    ("redb", &["raft", "mvcc", "storage"]),
    ("instant-acme", &["acme"]),
    ("axum", &["apiserver", "kubelet", "proxy", "dev-cluster", "envtest"]),
    ("rtnetlink", &["netlink"]),
    ("rcgen", &[]),
    ("openssl", &[]),
];

/// Crates of the server side. They must not depend on the loops, nor the loops on them.
const SERVER_SIDE: &[&str] = &[
    "mvcc",
    "apiextensions",
    "raft",
    "storage",
    "auth",
    "admission",
    "fairness",
    "registry",
    "backup",
    "export",
    "offsite",
    "membership",
    "apiserver",
];
const LOOPS: &[&str] = &[
    "availability",
    "health",
    "client",
    "device-allocation",
    "volume-binding",
    "built-in-pods",
    "reachability",
    "component-helpers",
    "guard",
    "kubelet-base",
    "kubelet-volumes",
    "kubelet-devices",
    "kubelet-images",
    "controller",
    "scheduler",
    "scheduler-config",
    "addons",
    "kubelet",
    "proxy",
    "dns",
    "cni",
    "overlay",
    "network-policy",
    "gateway",
    "gateway-proxy",
    "acme",
    "virtual-ip",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().expect("the workspace root exists")
}

fn metadata(arguments: &[&str]) -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--locked"])
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("cargo metadata runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

fn layers() -> BTreeMap<&'static str, u8> {
    LAYERS.iter().flat_map(|(layer, names)| names.iter().map(move |name| (*name, *layer))).collect()
}

/// The normal and build dependencies of each crate.
fn dependencies() -> BTreeMap<String, Vec<String>> {
    let metadata = metadata(&["--no-deps"]);
    let packages = metadata["packages"].as_array().expect("packages is a list");
    packages
        .iter()
        .map(|package| {
            let all = package["dependencies"].as_array().expect("dependencies is a list");
            let real = all.iter().filter(|d| d["kind"] != "dev");
            let names = real.map(|d| d["name"].as_str().unwrap_or_default().to_owned()).collect();
            (package["name"].as_str().unwrap_or_default().to_owned(), names)
        })
        .collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let layers = layers();
    let mut wrong = Vec::new();
    for (package, needs) in dependencies() {
        let Some(own) = layers.get(package.as_str()) else { continue };
        for need in &needs {
            let Some(other) = layers.get(need.as_str()) else { continue };
            if other >= own && !EXCEPTIONS.contains(&(&package, need)) {
                wrong.push(format!("{package} (layer {own}) depends on {need} (layer {other})"));
            }
        }
    }
    assert!(wrong.is_empty(), "dependencies on the same or a higher layer: {wrong:#?}");
}

#[test]
fn directories_depend_only_on_lower_directories() {
    let place_of = |package: &str| {
        DIRECTORIES.iter().enumerate().find_map(|(row, directories)| {
            let holds = |directory: &&&str| root().join(format!("pkg/{directory}/{package}/Cargo.toml")).exists();
            directories.iter().find(holds).map(|directory| (row, *directory))
        })
    };
    let unplaced: Vec<_> = layers().into_keys().filter(|package| place_of(package).is_none()).collect();
    assert_eq!(unplaced, ["coracle"], "add their directories to DIRECTORIES");

    let mut wrong = Vec::new();
    for (package, needs) in dependencies() {
        let Some((own_row, own)) = place_of(&package) else { continue };
        for need in &needs {
            let Some((row, other)) = place_of(need) else { continue };
            if other != own && row >= own_row && package != ABOVE_ITS_DIRECTORY {
                wrong.push(format!("{own}/{package} depends on {other}/{need}"));
            }
        }
    }
    assert!(wrong.is_empty(), "move the shared parts to a lower directory: {wrong:#?}");
}

#[test]
fn every_product_crate_has_a_layer() {
    let layers = layers();
    for package in metadata(&["--no-deps"])["packages"].as_array().expect("packages is a list") {
        let [name, manifest] = ["name", "manifest_path"].map(|key| package[key].as_str().unwrap_or_default());
        let is_product = Path::new(manifest).starts_with(root().join("pkg"));
        assert!(!is_product || layers.contains_key(name), "{name} has no layer: add it to LAYERS and pkg/README.md");
    }
}

#[test]
fn server_side_and_loops_are_separate() {
    let all = dependencies();
    for (tower, others) in [(SERVER_SIDE, LOOPS), (LOOPS, SERVER_SIDE)] {
        for package in tower {
            for need in all.get(*package).into_iter().flatten() {
                assert!(!others.contains(&need.as_str()), "{package} must not depend on {need}");
            }
        }
    }
}

/// Otherwise each edit of a component would recompile the flags, and every command that reads them.
#[test]
fn the_flags_do_not_depend_on_the_large_components() {
    let all = dependencies();
    let mut reached = vec!["config"];
    while let Some(package) = reached.pop() {
        for need in all.get(package).into_iter().flatten() {
            let is_large = ["kubelet", "controller", "scheduler", "gateway", "gateway-proxy"].contains(&need.as_str());
            assert!(!is_large, "config depends on {need}, through {package}");
            reached.push(need);
        }
    }
}

#[test]
fn libraries_stay_in_their_crates() {
    for (package, needs) in dependencies() {
        for (library, allowed) in ONLY_IN {
            let used = needs.iter().any(|n| n == library);
            assert!(!used || allowed.contains(&package.as_str()), "{package} must not use {library}");
        }
    }
}

#[test]
fn links_in_documents_resolve() {
    let output = Command::new("git").args(["ls-files", "*.md"]).current_dir(root()).output().expect("git runs");
    let mut broken = Vec::new();
    for file in String::from_utf8_lossy(&output.stdout).lines() {
        let Ok(text) = std::fs::read_to_string(root().join(file)) else { continue };
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let path = target.split('#').next().unwrap_or_default();
            if path.is_empty() || target.contains("://") {
                continue;
            }
            let base = root().join(file).parent().map(Path::to_path_buf).unwrap_or_default();
            if !base.join(path).exists() {
                broken.push(format!("{file}: {target}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}
