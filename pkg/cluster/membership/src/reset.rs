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

use crate::departure::{self, Departure};
use crate::server_directory::ServerDirectory;
use crate::start_error::StartError;
use crate::unused::StoreContents;

/// How long the cluster may take to identify itself. A start does not depend on it.
const TIMELINE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same with `--resync`, which does nothing without the answer. A server that was just restored may be busy.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(30);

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

pub(crate) fn remove_file(file: &Path) -> Result<(), StartError> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(StartError::file(file, error)),
        _ => Ok(()),
    }
}

/// Describes where the earlier data is, to be appended to a message.
pub fn describe_aside(aside: Option<&ReplacedStore>) -> String {
    aside.map(|aside| format!("; {aside}")).unwrap_or_default()
}

/// Compares this server's data, if it has any, with the cluster at `url`. Data that does not belong there is an error, or is
/// moved aside with `resync` or if it is unused, so that the server joins again. If nobody or a stranger answers, the start
/// continues: the server's own cluster may need it for a quorum.
pub async fn check_timeline(
    data_dir: &Path,
    resync: bool,
    (url, token): (&str, &str),
    info: impl Future<Output = Result<ClusterInfoResponse, join::Error>>,
    missed_rotation: impl Future<Output = bool>,
) -> Result<(), StartError> {
    if !ServerDirectory::of(data_dir).has_joined() {
        return Ok(());
    }
    let Some(own) = offline::owner(&data_dir.join("server/db"))? else { return Ok(()) };
    let limit = if resync { RESYNC_TIMEOUT } else { TIMELINE_TIMEOUT };
    let (answer, missed_rotation) =
        tokio::join!(tokio::time::timeout(limit, info), tokio::time::timeout(limit, missed_rotation));
    let missed_rotation = missed_rotation.unwrap_or(false);
    let answer = match answer {
        Ok(Err(error)) if error.is_too_old() => return Err(error.into()),
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err("no answer in time".to_owned()),
    };
    let ClusterInfoResponse { timeline: cluster, has_applications, .. } = match answer {
        Ok(info) => info,
        Err(_) if missed_rotation => return Err(StartError::MissedRotation),
        Err(error) => {
            tracing::info!(error, "cannot compare this server's data with the cluster of --server; starting with it");
            return Ok(());
        }
    };
    let outdated =
        missed_rotation.then_some("the cluster's certificate authorities were replaced while this server was away");
    let Some(reason) = why_not_a_member(&own, &cluster).or(outdated) else { return Ok(()) };

    let is_stranger = !departure::are_related(&own, &cluster);
    let contents = if is_stranger { StoreContents::read(data_dir).await } else { None };
    let names_cluster = pki::JoinToken::parse(token)?.ca_hash.is_some();
    let peers = contents.as_ref().map_or(&[][..], |contents| &contents.peers);
    let departure = Departure {
        own: &own,
        has_applications: contents.as_ref().is_none_or(|contents| contents.has_applications),
        destination: &cluster,
        destination_has_applications: has_applications,
        is_chosen: resync && names_cluster && departure::is_distinct(data_dir, peers, url, token)?,
    };
    let is_unused = contents.is_some_and(|contents| contents.is_unused);
    let aside = match plan_start(departure, StartRequest { resync, names_cluster, is_unused }) {
        StartPlan::Refuse => {
            if own.cluster.is_some_and(|id| cluster.earlier.contains(&id)) {
                offline::record_verdict(&data_dir.join("server/db"), &raft::Verdict::Replaced)?;
            }
            return Err(StartError::ForeignData(reason));
        }
        StartPlan::KeepData(why) => {
            tracing::warn!(url, "starting with this server's own data, and not joining the cluster of --server: {why}");
            return Ok(());
        }
        StartPlan::Join => set_aside(data_dir)?,
    };
    tracing::warn!(reason, "joining again{}", describe_aside(Some(&aside)));
    Ok(())
}

pub(crate) fn set_aside(data_dir: &Path) -> Result<ReplacedStore, StartError> {
    Ok(restore::set_aside(data_dir, SystemClock.wall().as_secs())?)
}

#[derive(Clone, Copy)]
struct StartRequest {
    resync: bool,
    /// The token has the hash of that cluster's CA. With a short one, whoever has the address can answer.
    names_cluster: bool,
    is_unused: bool,
}

/// What a server does that is no member of the cluster of `--server`.
#[derive(Debug, PartialEq, Eq)]
enum StartPlan {
    Join,
    /// It starts as a member of its own cluster, for this reason.
    KeepData(String),
    Refuse,
}

fn plan_start(departure: Departure<'_>, request: StartRequest) -> StartPlan {
    let is_stranger = !departure::are_related(departure.own, departure.destination);
    match departure.check() {
        Err(error) => StartPlan::KeepData(error.to_string()),
        Ok(()) if request.resync || request.is_unused => StartPlan::Join,
        Ok(()) if is_stranger && !request.names_cluster => StartPlan::KeepData("that is another cluster".to_owned()),
        Ok(()) => StartPlan::Refuse,
    }
}

/// Why a server with this data is no member of the cluster.
fn why_not_a_member(own: &StoreOwner, cluster: &ClusterTimeline) -> Option<&'static str> {
    let ours = own.cluster?;
    let theirs = cluster.cluster?;
    if cluster.earlier.contains(&ours) {
        return Some("this server's data is from before its cluster was reset or restored");
    }
    if ours != theirs {
        return Some("this server's data belongs to another cluster than that of --server");
    }
    let removed = !cluster.members.is_empty() && !cluster.members.contains(&own.member);
    removed.then_some("this server was removed from its cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_no_member_is_told_why() {
        let own = StoreOwner { member: 1, cluster: Some(7), earlier: Vec::new() };
        let timeline = |cluster, earlier: &[u64], members: &[u64]| ClusterTimeline {
            cluster,
            earlier: earlier.to_vec(),
            members: members.to_vec(),
        };
        let cases = [
            (timeline(Some(7), &[6], &[1, 2]), None),
            (timeline(Some(7), &[], &[]), None),
            (timeline(None, &[], &[]), None),
            (timeline(Some(9), &[8, 7], &[2]), Some("reset or restored")),
            (timeline(Some(9), &[8], &[2]), Some("another cluster")),
            (timeline(Some(7), &[], &[2, 3]), Some("removed")),
        ];
        for (cluster, expected) in cases {
            let reason = why_not_a_member(&own, &cluster);
            assert!(reason.is_some() == expected.is_some(), "{cluster:?}: {reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()), "{cluster:?}: {reason:?}");
        }
        let joining = StoreOwner { cluster: None, ..own };
        assert_eq!(why_not_a_member(&joining, &timeline(Some(9), &[], &[2])), None);
    }

    #[test]
    fn a_server_with_applications_starts_whoever_has_the_address() {
        let own = StoreOwner { member: 1, cluster: Some(7), earlier: vec![6] };
        let plan = |id, earlier: &[u64], destination_has_applications, request| {
            let destination =
                &ClusterTimeline { cluster: Some(id), earlier: earlier.to_vec(), ..ClusterTimeline::default() };
            let departure = Departure {
                own: &own,
                has_applications: true,
                destination,
                destination_has_applications,
                is_chosen: false,
            };
            plan_start(departure, request)
        };
        let usual = StartRequest { resync: false, names_cluster: false, is_unused: false };
        let [named, resync] = [StartRequest { names_cluster: true, ..usual }, StartRequest { resync: true, ..usual }];

        for request in [usual, named, resync] {
            assert!(matches!(plan(9, &[], false, request), StartPlan::KeepData(_)), "an empty cluster");
            assert!(matches!(plan(6, &[], true, request), StartPlan::KeepData(_)), "an older timeline");
        }
        assert!(matches!(plan(9, &[], true, usual), StartPlan::KeepData(_)), "a used stranger");
        assert_eq!(plan(9, &[], true, named), StartPlan::Refuse);
        assert_eq!(plan(9, &[], true, resync), StartPlan::Join);
        assert_eq!(plan(8, &[7, 6], true, usual), StartPlan::Refuse, "a newer timeline");
        assert_eq!(plan(8, &[7, 6], false, resync), StartPlan::Join);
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
