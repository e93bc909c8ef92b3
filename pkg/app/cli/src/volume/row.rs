//! One volume as `coracle volume ls` and `coracle status` show it, after a comparison with the disks.

use serde::Serialize;
use volume_api::data_report;
use volume_api::inventory::HeldData;
use volume_api::record::{Beginning, CompleteCopy, OldDirectory};
use volume_api::volume::LocalVolume;
use volume_plan::ClusterFacts;
use volume_plan::{survey, versions};

use super::progress::{operation_activity, record_activity};

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRow {
    pub namespace: String,
    pub claim: String,
    volume: String,
    pub node: String,
    path: String,
    pub state: &'static str,
    pub backup: Option<CompleteCopy>,
    pub standby: Option<CompleteCopy>,
    pub activity: Option<String>,
    pub old_directories: Vec<OldDirectory>,
    /// These fail `coracle status`.
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

fn state(facts: &ClusterFacts, volume: &LocalVolume) -> &'static str {
    let record = &volume.record;
    match &record.fault {
        _ if volume.operation().is_some() => "busy",
        _ if record.beginning == Beginning::AwaitsRestore => "awaits its backup",
        _ if record.has_two_versions() => "two versions",
        Some(_) => "missing",
        None if !volume.is_bound() => "released",
        None if !facts.is_reachable(&volume.node) => "node is lost",
        None if facts.is_silent(&volume.node) => "node does not answer",
        None if record.writes_lost.is_some() => "writes were lost",
        None if !record.unheard.is_empty() => "may be outdated",
        None if record.beginning.is_blank() => "began empty",
        None => "ready",
    }
}

impl VolumeRow {
    /// Takes an [`survey::observed`] volume.
    pub fn of(facts: &ClusterFacts, volume: &LocalVolume) -> Self {
        let record = &volume.record;
        let operation = volume.operation_key().and_then(|key| facts.operation(&key));
        let mut notes = Vec::new();
        let standby = record.standby.last.iter().map(|copy| ("standby copy", &copy.node));
        for (what, node) in [("data", &volume.node)].into_iter().chain(standby).filter(|it| facts.is_silent(it.1)) {
            notes.push(format!("its {what} was not checked, because node {node} does not answer"));
        }

        Self {
            namespace: volume.claim.namespace.to_string(),
            claim: volume.claim.name.to_string(),
            volume: volume.name.clone(),
            node: volume.node.clone(),
            path: volume.path.clone(),
            state: state(facts, volume),
            backup: record.backup.last.clone(),
            standby: record.standby.last.clone(),
            activity: operation.map(operation_activity).or_else(|| record_activity(volume)),
            old_directories: record.old_directories.clone(),
            problems: survey::problems(facts, volume),
            notes: notes.iter().map(|note| format!("PVC {}: {note}", volume.claim)).collect(),
        }
    }

    pub fn describe_work(&self) -> Option<String> {
        let Self { namespace, claim, .. } = self;
        let work = format!("PVC {namespace}/{claim}: {}", self.activity.as_ref()?);
        if self.state != "busy" {
            return Some(work);
        }
        Some(format!("{work}; `{}` rolls it back", data_report::cancel_command(namespace)))
    }

    pub fn of_orphan(facts: &ClusterFacts, node: &str, held: &HeldData) -> Self {
        let claim = survey::claim_of(facts, held);
        let path = survey::path_of(held).display().to_string();
        let id = versions::id_of(facts, node, held);
        let command = data_report::restore_command(&claim, &id);
        let way_back = if held.stamp.is_some() { format!("`{command}` restores it, and ") } else { String::new() };
        let note = format!("{path} on {node} is orphaned; {way_back}`coracle backup delete {id}` deletes it");
        Self {
            namespace: claim.namespace.into(),
            claim: claim.name.into(),
            volume: held.location.volume.clone(),
            node: node.to_owned(),
            state: "orphaned",
            notes: vec![note],
            path,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::example::{facts, live};

    fn row(facts: &ClusterFacts) -> VolumeRow {
        VolumeRow::of(facts, &survey::observed(facts, &facts.volumes[0]))
    }

    #[test]
    fn the_disks_decide_the_state() {
        for (on_a, on_b, state, remedy) in [
            (Some(vec![live()]), vec![], "ready", None),
            (None, vec![], "node does not answer", None),
            (Some(vec![]), vec![], "missing", Some("coracle recover")),
            (Some(vec![live()]), vec![live()], "two versions", Some("coracle backup ls -n shop db")),
        ] {
            let row = row(&facts(on_a, on_b));
            assert_eq!((row.state, row.problems.concat().split('`').nth(1)), (state, remedy));
        }
    }

    #[test]
    fn a_pvc_that_began_empty_is_the_one_problem_with_and_without_a_backup() {
        let mut facts = facts(Some(vec![live()]), Vec::new());
        facts.applications.insert(facts.volumes[0].claim.clone(), "release/wiki".into());
        facts.volumes[0].record.beginning = Beginning::Blank { volume: "earlier".into(), time: facts.now };
        facts.volumes[0].record.backup.is_expected = true;
        for last in [None, Some(CompleteCopy::default())] {
            facts.volumes[0].record.backup.last = last;
            let [problem] = &row(&facts).problems[..] else { panic!("one problem") };
            assert_eq!(problem.split('`').nth(1), Some("coracle recover -n shop release/wiki"));
        }
    }

    #[test]
    fn only_an_operation_can_be_rolled_back() {
        let mut facts = facts(Some(vec![live()]), Vec::new());
        assert_eq!(row(&facts).describe_work(), None);

        facts.volumes[0].record.backup_request = Some("1".into());
        assert_eq!(row(&facts).describe_work().unwrap(), "PVC shop/db: waiting for its backup");

        let busy = VolumeRow { state: "busy", ..row(&facts) };
        assert!(busy.describe_work().unwrap().contains("`coracle recover -n shop --version current`"));
    }

    #[test]
    fn a_standby_copy_that_its_node_lacks_is_not_shown() {
        let mut facts = facts(Some(vec![live()]), Vec::new());
        facts.volumes[0].record.standby.last = Some(CompleteCopy { node: "b".into(), ..CompleteCopy::default() });
        assert_eq!(row(&facts).standby, None);
        assert_eq!(row(&facts).problems, ["claim shop/db: its standby copy fails: node b no longer has the copy"]);
    }
}
