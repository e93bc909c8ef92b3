//! Chooses the keys with which a node keeps its pods' Secrets and tokens for a boot without a server.

use std::path::Path;

use anyhow::{Context as _, ensure};
use apimachinery::node_features::SecretCopies;
use component_base::cleanup::remove_tree;
use kubelet_base::checkpoint::{self, CopyKeys};
use pki::{SecretKey, SecretKeys};

use crate::node::LocalNode;

const PART: &str = "offline-secrets";
/// It lies outside the kubelet's directory, which the pods of storage drivers and log collectors mount.
const AGENT_KEY: &str = "offline-secrets.key";

pub(crate) fn check(node: &LocalNode) -> anyhow::Result<()> {
    ensure!(
        !(node.options.offline_secrets && node.is_disabled(PART)),
        "--offline-secrets contradicts --disable {PART}; remove one of them"
    );
    Ok(())
}

/// While the store has no key, the server keeps no copies.
pub fn of_server(node: &LocalNode, store_keys: SecretKeys) -> CopyKeys {
    if node.is_disabled(PART) {
        return CopyKeys::default();
    }
    CopyKeys { copies: SecretCopies::WithStoreKey, keys: store_keys }
}

/// Creates or deletes the agent's key. Other copies go at once, because an agent that cannot join starts no kubelet.
pub(crate) fn of_agent(node: &LocalNode) -> anyhow::Result<CopyKeys> {
    let directory = node.data_dir.join("agent");
    let file = directory.join(AGENT_KEY);
    let mut chosen = CopyKeys::default();
    if node.options.offline_secrets {
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        chosen.keys.set(Some(SecretKey::load_or_create(&file)?), Vec::new());
        chosen.copies = SecretCopies::WithNodeKey;
    } else {
        remove_tree(&file).with_context(|| file.display().to_string())?;
    }
    keep_only_encrypted(&node.data_dir, &chosen.keys)?;
    Ok(chosen)
}

/// Gives the copies in a data directory the active key, and deletes those that cannot get it.
pub fn keep_only_encrypted(data_dir: &Path, keys: &SecretKeys) -> anyhow::Result<()> {
    let directory = data_dir.join("agent/kubelet").join(checkpoint::DIRECTORY);
    checkpoint::keep_only_encrypted(&directory, keys)
        .with_context(|| format!("cannot replace the copies of Secrets in {}", directory.display()))
}
