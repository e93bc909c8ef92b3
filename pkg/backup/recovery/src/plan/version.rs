//! The version of an application: the revisions of its Helm releases, and the pods of its workloads.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::application::Application;
use super::helm;
use super::objects::{ObjectName, ObjectSet, RELEASE, has_same_pods, substance};

pub fn images_of(workload: &Value) -> BTreeSet<&str> {
    workload_needs::pod_spec(workload)
        .array_at("containers")
        .iter()
        .map(|container| container.str_at("image"))
        .collect()
}

impl Application {
    /// Helm's last record of each release that the user has named.
    pub(super) fn records(&self) -> impl Iterator<Item = (&ObjectName, &Value)> {
        let releases = self.names().filter(|name| name.kind == RELEASE);
        releases.filter_map(|release| Some((release, helm::last_record(&self.objects, release)?)))
    }

    /// Whether the workloads that both have run the same pods. One that was deleted makes no other version.
    fn has_pods_of(&self, other: &Self) -> bool {
        self.workloads().all(|(name, own)| other.objects.get(name).is_none_or(|theirs| has_same_pods(own, theirs)))
    }

    /// Whether both expect the same data. A rollback has the version of the revision to which it went back.
    pub fn has_version_of(&self, other: &Self) -> bool {
        let has_same_release = |(release, own): (&ObjectName, &Value)| {
            helm::last_record(&other.objects, release).is_none_or(|theirs| helm::has_same_contents(own, theirs))
        };
        self.has_pods_of(other) && self.records().all(has_same_release)
    }

    pub(super) fn is_being_upgraded(&self) -> bool {
        self.records().any(|(_, record)| helm::is_pending(record))
    }

    pub(super) fn has_failed_upgrade(&self) -> bool {
        self.records().any(|(_, record)| helm::is_failed(record))
    }

    /// Whether Helm installs this object for it, whether or not the object exists.
    pub(super) fn installs(&self, name: &ObjectName) -> bool {
        let is_it = |installed: &ObjectName| installed.kind == name.kind && installed.name == name.name;
        self.records().any(|(_, record)| helm::installed_by(record).iter().any(is_it))
    }

    /// Whether its workloads are the very objects of `other`, and not those of another installation.
    pub fn is_installation_of(&self, other: &ObjectSet) -> bool {
        self.workloads().all(|(name, own)| other.get(name).is_some_and(|theirs| theirs.uid() == own.uid()))
    }

    /// The commands that set its upgraded releases back, and leave the data alone.
    pub fn helm_rollbacks(&self) -> Vec<String> {
        let upgraded = self.records().filter(|(_, record)| helm::revision(record) > 1);
        upgraded.map(|(release, _)| format!("helm rollback -n {} {}", release.namespace, release.name)).collect()
    }

    /// Helm's revisions, such as `3`. It is empty without a release.
    pub fn revisions(&self) -> String {
        Vec::from_iter(self.records().map(|(_, record)| helm::revision(record).to_string())).join(",")
    }

    /// Its own objects that are not as `present` has them.
    pub fn changed_in<'a>(&'a self, present: &'a Self) -> impl Iterator<Item = &'a ObjectName> {
        self.own.iter().filter(|name| name.can_be_set_back()).filter(|name| {
            let both = self.objects.saved(name).zip(present.objects.saved(name));
            both.is_some_and(|(then, now)| {
                !then.is_same_write(now) && substance(&then.whole()) != substance(&now.whole())
            })
        })
    }

    pub fn images(&self) -> Vec<&str> {
        Vec::from_iter(BTreeSet::from_iter(self.workloads().flat_map(|(_, workload)| images_of(workload))))
    }

    /// Such as `revision 3 with wiki:2.1`. It is empty without a release and a workload.
    pub fn describe_version(&self) -> String {
        let revisions = self.revisions();
        let images = self.images().join(", ");
        match (revisions.is_empty(), images.is_empty()) {
            (true, _) => images,
            (false, true) => format!("revision {revisions}"),
            (false, false) => format!("revision {revisions} with {images}"),
        }
    }
}
