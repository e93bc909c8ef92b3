//! A server after a reset or restore: its own, or one of the cluster that happened without it.
//!
//! A cluster that is reset or restored gets a new id and keeps its earlier ones. By those it recognizes servers with
//! older data, which must join again. With the old id, as etcd does it, two halves of a cluster could meet again.

use std::path::Path;
use std::time::Duration;

use backup::replaced::{self, ReplacedStore};
use backup::restore::{self, BEFORE_RESTORE, RESET_FLAG, SETTINGS};
use component_base::cleanup::remove_tree;
use component_base::clock::{Clock as _, SystemClock};
use join::protocol::{ClusterInfoResponse, ClusterTimeline, SharedSettings, settings};
use raft::offline::{self, StoreOwner};
use timeline::Relation;
use tokio::time::timeout;

use crate::start_error::StartError;

/// How long the cluster may take to identify itself. A start does not depend on it.
const TIMELINE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks at a normal start what an earlier reset or restore has left in the data directory. `own` are this server's
/// settings, of which the flag `exempt` may differ from the snapshot's.
pub fn check_leftovers(data_dir: &Path, own: &SharedSettings, exempt: Option<&str>) -> Result<(), StartError> {
    backup::mounted::resume(data_dir)?;
    if let Some(new) = restore::half_done(data_dir) {
        return Err(StartError::InterruptedRestore(new));
    }
    check_settings(&data_dir.join("server").join(SETTINGS), own, exempt)?;
    match replaced::save_all(data_dir) {
        Ok(all) => all.iter().for_each(|store| tracing::warn!("an earlier store was replaced; {store}")),
        Err(error) => tracing::warn!(%error, "cannot look for stores that were replaced"),
    }
    remove_file(&data_dir.join("server").join(RESET_FLAG))
}

/// The settings in the header of the snapshot, until a restored server has started.
pub fn snapshot_settings(data_dir: &Path) -> Result<Option<SharedSettings>, StartError> {
    read_settings(&data_dir.join("server").join(SETTINGS))
}

fn read_settings(file: &Path) -> Result<Option<SharedSettings>, StartError> {
    let Some(text) = component_base::files::read(file)? else { return Ok(None) };
    apimachinery::json::from_slice(&text).map(Some).map_err(|cause| StartError::file(file, cause))
}

/// The first start after a restore must use the settings of the snapshot's cluster.
fn check_settings(file: &Path, own: &SharedSettings, exempt: Option<&str>) -> Result<(), StartError> {
    let Some(mut restored) = read_settings(file)? else { return Ok(()) };
    restored.retain(|flag, _| Some(flag.as_str()) != exempt);
    let differing = settings::differences(&restored, own);
    if !differing.is_empty() {
        return Err(StartError::Settings(differing));
    }
    Ok(())
}

/// Forgets the settings of the snapshot. Call this when the restored server has started: they may change from then on.
pub fn forget_snapshot_settings(data_dir: &Path) {
    if let Err(error) = remove_file(&data_dir.join("server").join(SETTINGS)) {
        tracing::warn!(error = error.to_string(), "cannot remove the settings of the snapshot");
    }
    if let Err(error) = remove_tree(&data_dir.join("server").join(BEFORE_RESTORE)) {
        tracing::warn!(%error, "cannot remove the settings from before the restore");
    }
}

fn remove_file(file: &Path) -> Result<(), StartError> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(StartError::file(file, error)),
        _ => Ok(()),
    }
}

/// Describes where the earlier data is, to be appended to a message.
pub fn describe_aside(aside: Option<&ReplacedStore>) -> String {
    aside.map(|aside| format!("; {aside}")).unwrap_or_default()
}

/// Fails if this server's data does not belong to the cluster of `--server`, which gives the `info`. If nobody or a stranger
/// answers, the start continues: the server's own cluster may need it for a quorum.
pub async fn check_timeline(
    data_dir: &Path,
    token: &str,
    info: impl Future<Output = Result<ClusterInfoResponse, join::Error>>,
    missed_rotation: impl Future<Output = bool>,
) -> Result<(), StartError> {
    let db = data_dir.join("server/db");
    let Some(own) = offline::owner(&db)? else { return Ok(()) };
    let (answer, missed_rotation) =
        tokio::join!(timeout(TIMELINE_TIMEOUT, info), timeout(TIMELINE_TIMEOUT, missed_rotation));
    let cluster = match answer {
        Ok(Ok(info)) => info.timeline,
        Ok(Err(error)) if error.is_too_old() => return Err(error.into()),
        Ok(Err(error)) => {
            tracing::info!(%error, "cannot compare this server's data with the cluster of --server");
            ClusterTimeline::default()
        }
        Err(_) => ClusterTimeline::default(),
    };

    match standing(&own, &cluster, pki::JoinToken::parse(token)?.ca_hash.is_some()) {
        Standing::Replaced => {
            offline::record_verdict(&db, &raft::Verdict::Replaced)?;
            Err(StartError::Outdated(raft::Verdict::Replaced))
        }
        Standing::Removed => Err(StartError::Removed),
        Standing::Foreign => Err(StartError::ForeignData),
        _ if missed_rotation == Ok(true) => Err(StartError::MissedRotation),
        Standing::Apart => {
            tracing::warn!(
                "starting with this server's own data, because --server leads to another or an older cluster"
            );
            Ok(())
        }
        Standing::Member => Ok(()),
    }
}

/// Turns a stopped server's store and keys into a snapshot, so that it can join again.
pub fn set_aside(data_dir: &Path) -> Result<ReplacedStore, StartError> {
    Ok(restore::set_aside(data_dir, SystemClock.wall().as_secs())?)
}

/// What a server with data is to the cluster of its `--server`.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// Nothing speaks against it.
    Member,
    Removed,
    Replaced,
    /// The settings mean that cluster, but the data is of another one.
    Foreign,
    /// That cluster only has the address.
    Apart,
}

/// `is_named` says that the token has the hash of that cluster's CA.
fn standing(own: &StoreOwner, cluster: &ClusterTimeline, is_named: bool) -> Standing {
    let is_removed = !cluster.members.is_empty() && !cluster.members.contains(&own.member);
    match own.timeline().zip(cluster.timeline()).map(|(own, cluster)| own.compare(&cluster)) {
        Some(Relation::Same) if is_removed => Standing::Removed,
        Some(Relation::Same) | None => Standing::Member,
        Some(Relation::Behind) => Standing::Replaced,
        Some(Relation::Forked) => Standing::Foreign,
        Some(Relation::Unrelated) if is_named => Standing::Foreign,
        Some(Relation::Unrelated | Relation::Ahead) => Standing::Apart,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_starts_unless_its_own_cluster_or_its_token_speaks_against_it() {
        let own = StoreOwner { member: 1, cluster: Some(7), earlier: vec![6] };
        let cluster = |cluster, earlier: &[u64], members: &[u64]| ClusterTimeline {
            cluster,
            earlier: earlier.to_vec(),
            members: members.to_vec(),
        };
        for (cluster, is_named, expected) in [
            (cluster(Some(7), &[6], &[1, 2]), true, Standing::Member),
            (cluster(Some(7), &[], &[]), true, Standing::Member),
            (cluster(None, &[], &[]), true, Standing::Member),
            (cluster(Some(7), &[6], &[2, 3]), false, Standing::Removed),
            (cluster(Some(9), &[8, 7], &[2]), false, Standing::Replaced),
            (cluster(Some(9), &[6], &[2]), false, Standing::Foreign),
            (cluster(Some(9), &[8], &[2]), true, Standing::Foreign),
            (cluster(Some(9), &[8], &[2]), false, Standing::Apart),
            (cluster(Some(6), &[], &[2]), true, Standing::Apart),
        ] {
            assert_eq!(standing(&own, &cluster, is_named), expected, "{cluster:?}");
        }
    }

    #[test]
    fn the_first_start_after_a_restore_needs_the_cluster_settings() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join(SETTINGS);
        let settings = |domain: &str| SharedSettings::from([("--cluster-domain".to_owned(), domain.to_owned())]);
        check_settings(&file, &settings("x.y"), None).expect("nothing was restored");
        std::fs::write(&file, r#"{"--cluster-domain":"a.b"}"#).expect("written");
        check_settings(&file, &settings("a.b"), None).expect("the same settings");
        let error = check_settings(&file, &settings("x.y"), None).expect_err("other settings").to_string();
        assert!(error.contains("--cluster-domain is x.y, the cluster has a.b"), "{error}");
        remove_file(&file).expect("removed");
        remove_file(&file).expect("removing twice is fine");
    }
}
