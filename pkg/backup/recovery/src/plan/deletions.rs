//! The list of deleted namespaces, applications and PVCs. It only shows them: a recovery begins when the user names one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use export::controller_of;
use jiff::Timestamp;
use serde_json::Value;

use super::helm;
use super::needs::claims_of;
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet};

#[derive(Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The name that brings it back.
    pub name: ObjectName,
    /// The last time at which it is known to have been there.
    pub after: Timestamp,
    /// The PVC that was created again, empty, if the application exists.
    pub emptied: Option<ObjectName>,
}

/// The objects that earlier states have, and the cluster does not.
#[derive(Default)]
pub struct GoneObjects {
    objects: ObjectSet,
    seen: BTreeMap<ObjectName, Timestamp>,
}

impl GoneObjects {
    pub fn note(&mut self, plural: &str, object: Value, time: Timestamp) -> std::io::Result<()> {
        let name = if helm::is_record(&object) { helm::release_of(&object) } else { Some(ObjectName::of(&object)) };
        let Some(name) = name.filter(|_| controller_of(&object).is_none()) else { return Ok(()) };
        self.seen.entry(name).and_modify(|last| *last = time.max(*last)).or_insert(time);
        if helm::is_record(&object) { Ok(()) } else { self.objects.add_outline(plural, object) }
    }

    /// The newest comes first. An object that returns with its namespace, its release or its workload has no row.
    pub fn deletions(&self) -> Vec<Deletion> {
        let workloads = self.objects.all().filter(|(name, _)| name.is_workload());
        let used = BTreeSet::from_iter(workloads.flat_map(|(_, saved)| claims_of(&self.objects, &saved.object)));
        let is_part_of_another = |name: &ObjectName| {
            let release = self.objects.get(name).and_then(helm::release_of);
            self.seen.contains_key(&ObjectName::new("", NAMESPACE, &name.namespace))
                || release.is_some_and(|release| self.seen.contains_key(&release))
                || name.kind == CLAIM && used.contains(name)
        };

        let listed = self.seen.iter().filter(|(name, _)| !is_part_of_another(name));
        let mut all =
            Vec::from_iter(listed.map(|(name, time)| Deletion { name: name.clone(), after: *time, emptied: None }));
        all.sort_by_key(|deletion| Reverse(deletion.after));
        all
    }
}
