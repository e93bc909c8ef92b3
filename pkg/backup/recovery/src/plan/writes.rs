//! Compares an application of an earlier state with the cluster. Nothing but the objects of this plan is written.

use std::collections::{BTreeSet, HashMap};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use client::ObjectKey;
use export::{built_in_kind, controller_of};
use import::{ImportedObject, ResourceType, describe};
use serde_json::Value;
use volume_api::volume::{LocalVolume, OPERATION};
use volume_binding::SELECTED_NODE;

use super::application::{Application, anchor};
use super::data::{DataRequest, WantedClaim};
use super::goal::UndoGoal;
use super::needs::NeedGraph;
use super::objects::{
    CLAIM, DEFINITION, NAMESPACE, ObjectName, ObjectSet, VOLUME, annotation, as_written, contents, created, group_of,
    kind_of, remove_annotation, uses_claim,
};
use super::{helm, permissions};
use crate::error::RecoveryError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectAction {
    Create,
    SetBack,
    /// It is as it was. An interrupted run may still owe it its owners.
    Keep,
    /// It has changed, and stays so.
    Leave,
    /// A later revision of the release has added it.
    Delete,
    /// It runs no pods until the data and the objects are back.
    Hold,
    /// It is younger than the goal, like the Job of a bad migration, and would ruin the restored data.
    Stop,
}

#[derive(Default)]
pub struct WritePlan {
    /// In the order of creation. A workload that is held has a second entry for that.
    pub steps: Vec<(ObjectAction, ImportedObject)>,
    /// The objects among those to set back that are deleted and created again, because the changed fields are immutable.
    pub recreated: BTreeSet<ObjectName>,
    /// The objects that nobody has written since. They need no step.
    pub untouched: BTreeSet<ObjectName>,
    /// The workloads of operators that read something which is set back. Their pods are deleted, since they cannot be stopped.
    pub restarted: Vec<ImportedObject>,
    pub claims: Vec<WantedClaim>,
    /// No new pod mounts these until the objects are back.
    pub held: Vec<LocalVolume>,
    /// The present UID of each saved owner that exists.
    pub uids: HashMap<String, String>,
    pub notes: Vec<String>,
    /// The writes that the dry run has shown to fail, each with its reason.
    pub refusals: Vec<String>,
    /// The goal is a whole namespace.
    pub covers_namespace: bool,
}

impl WritePlan {
    pub fn of(goal: &UndoGoal, live: &ObjectSet) -> Result<Self, RecoveryError> {
        let application = &goal.application;
        let present = Application::find_existing(live, &Vec::from_iter(application.names().cloned()));
        let shared = shared_now(application, present.as_ref(), live);
        let mut plan = Self { covers_namespace: application.name.kind == NAMESPACE, ..Self::default() };
        let rolled_back = plan.roll_releases_back(goal, live)?;

        for (name, saved) in application.objects.all() {
            let object = &saved.object;
            if helm::is_record(object) && helm::release_of(object).is_some_and(|it| rolled_back.contains(&it)) {
                continue;
            }

            let current = live.get(name);
            let is_own = application.own.contains(name) && !(current.is_some() && shared.contains(name));
            let is_untouched = live.saved(name).is_some_and(|current| current.is_same_write(saved));
            if is_untouched && name.kind != CLAIM && !object.is_deleting() && !import::managers::is_unfinished(object) {
                plan.untouched.insert(name.clone());
                continue;
            }

            let object = &*saved.whole();
            let action = action_for(goal, live, name, object, is_own)?;
            let is_written = matches!(action, ObjectAction::Create | ObjectAction::SetBack);
            if is_written && permissions::returns_only_by_name(goal, live, name, object) {
                plan.note_permission(goal, name);
                continue;
            }

            let mut prepared = prepare(&saved.plural, object, &application.objects);
            if name.kind == CLAIM {
                plan.add_claim(goal, live, &mut prepared, is_own);
            }
            plan.find_owners(object, live, goal.copied_from.is_none());
            let is_unfinished = current.is_some_and(import::managers::is_unfinished);
            if is_own || action != ObjectAction::Keep || is_unfinished || application.has_name(name) {
                plan.steps.push((action, prepared));
            }
        }

        plan.add_unknown_claims(goal);
        if let Some(present) = present {
            plan.delete_additions(goal, &present);
        }
        plan.note_release(application, live);
        plan.steps.sort_by_key(|(_, object)| export::apply_order(built_in_kind(&object.body)));
        Ok(plan)
    }

    /// Returns the releases that get a new revision in place of their saved records.
    fn roll_releases_back(&mut self, goal: &UndoGoal, live: &ObjectSet) -> Result<Vec<ObjectName>, RecoveryError> {
        let saved = &goal.application.objects;
        let records = saved.all().map(|(_, it)| &it.object).filter(|it| helm::is_record(it));
        let releases: BTreeSet<_> = records.filter_map(helm::release_of).filter(|it| goal.takes_back(it)).collect();

        let mut rolled_back = Vec::new();
        for release in releases {
            let Some(last) = helm::last_record(saved, &release).filter(|it| !helm::is_uninstalled(it)) else {
                continue;
            };
            let present = helm::records(live, &release);
            let is_as_saved = |now| helm::revision(now) <= helm::revision(last) && !is_reinstalled(now, saved);
            if helm::last_record(live, &release).is_none_or(is_as_saved) {
                continue;
            }

            let last = helm::deployed_record(saved, &release).unwrap_or(last);
            for record in
                helm::roll_back(last, &present).ok_or_else(|| RecoveryError::HelmRecord(release.to_string()))?
            {
                let name = ObjectName::of(&record);
                let action = if live.has(&name) { ObjectAction::SetBack } else { ObjectAction::Create };
                self.steps.push((action, prepare(&format!("{}s", name.kind), &record, live)));
            }
            rolled_back.push(release);
        }
        Ok(rolled_back)
    }

    /// Adds the named PVCs whose objects no state has. Their backups describe them.
    fn add_unknown_claims(&mut self, goal: &UndoGoal) {
        for name in goal.application.names().filter(|name| name.kind == CLAIM && !goal.application.objects.has(name)) {
            let claim = WantedClaim::new(ObjectKey::new(&name.namespace, &name.name), goal.data.clone());
            self.claims.push(WantedClaim { copied_from: goal.copied_from.clone(), ..claim });
        }
    }

    fn note_permission(&mut self, goal: &UndoGoal, name: &ObjectName) {
        let named = ObjectName { namespace: goal.application.namespace().to_owned(), ..name.clone() };
        let remedy = match name.namespace.is_empty() {
            true => "`coracle snapshot export` prints it".to_owned(),
            false => format!("`{}` brings it back", named.command()),
        };
        self.notes
            .push(format!("{name} does not return, because its permission may have been revoked on purpose; {remedy}"));
    }

    /// An object of a copy must not end with the owner of its original, nor with a namesake.
    fn find_owners(&mut self, object: &Value, live: &ObjectSet, is_original: bool) {
        for owner in object.array_at("metadata/ownerReferences").iter().filter(|_| is_original) {
            let find = |namespace| live.get(&ObjectName::new(namespace, &kind_of(owner), text(&owner["name"])));
            if let Some(present) = find(object.namespace()).or_else(|| find("")) {
                self.uids.insert(text(&owner["uid"]).to_owned(), present.uid().to_owned());
            }
        }
    }

    fn add_claim(&mut self, goal: &UndoGoal, live: &ObjectSet, claim: &mut ImportedObject, is_own: bool) {
        let saved = &claim.original;
        let name = ObjectName::of(saved);
        let current = live.get(&name);
        if current.is_some() && !is_own && goal.copied_from.is_none() {
            if goal.data.is_of_a_time() {
                self.notes.push(format!("{name} keeps its data, because others use it too; name it to take it back"));
            }
            return;
        }

        let volume = ObjectName::new("", VOLUME, saved.str_at("spec/volumeName"));
        let is_retained = current.is_none()
            && live.get(&volume).map_or(goal.application.objects.has(&volume), |volume| is_kept_for(volume, saved));
        if !is_retained {
            claim.body["spec"]["volumeName"] = Value::Null;
            remove_annotation(&mut claim.body, SELECTED_NODE);
        }

        self.claims.push(WantedClaim {
            key: ObjectKey::new(&name.namespace, &name.name),
            target: goal.data.clone(),
            had_volume: !volume.name.is_empty() || goal.copied_from.is_some(),
            takes_earlier_volume: goal.application.name.kind != NAMESPACE,
            volume: volume.name,
            is_retained,
            copied_from: goal.copied_from.clone(),
        });
    }

    /// Deletes the objects that later revisions have added. Helm would never remove them, because the manifest of the
    /// recovered revision does not name them.
    fn delete_additions(&mut self, goal: &UndoGoal, present: &Application) {
        for (name, saved) in present.objects.all().filter(|(name, _)| !goal.application.objects.has(name)) {
            let object = &saved.object;
            let is_installed = helm::release_of(object).is_some_and(|it| present.has_name(&it) && goal.takes_back(&it))
                && controller_of(object).is_none();
            if !is_installed || helm::is_record(object) || object.is_deleting() {
                continue;
            }
            if goal.application.installs(name) {
                self.notes
                    .push(format!("{name} was missing at that time, although its release has it, and stays as it is"));
                continue;
            }

            let was_adopted = created(object).is_some_and(|time| time.as_second() < goal.time.as_second() - 1);
            let may_have_data = [CLAIM, VOLUME, NAMESPACE, DEFINITION].contains(&name.kind.as_str())
                || built_in_kind(object).is_empty()
                || object.str_at("spec/persistentVolumeClaimRetentionPolicy/whenDeleted") == "Delete";
            if was_adopted || may_have_data || annotation(object, "helm.sh/resource-policy") == "keep" {
                self.notes.push(format!("{name} came with a later revision of the release, and stays"));
            } else {
                self.steps.push((ObjectAction::Delete, prepare(&saved.plural, object, &present.objects)));
            }
        }
    }

    /// Warns if the user has named only a part of a release, because Helm's next upgrade brings the later version back.
    fn note_release(&mut self, application: &Application, live: &ObjectSet) {
        for name in application.names() {
            let release = application.objects.get(name).and_then(helm::release_of);
            let release = release.filter(|release| anchor(live, release).is_some() && !application.has_name(release));
            if let Some(release) = release.filter(|_| self.does(ObjectAction::SetBack, name)) {
                let command = release.command();
                self.notes.push(format!(
                    "Helm keeps its later values for {name}; after a `helm upgrade`, run `{command}` instead"
                ));
            }
        }
    }

    pub fn objects(&self, action: ObjectAction) -> impl Iterator<Item = &ImportedObject> {
        self.steps.iter().filter(move |step| step.0 == action).map(|(_, object)| object)
    }

    pub fn does(&self, action: ObjectAction, name: &ObjectName) -> bool {
        self.objects(action).any(|object| object.body.name() == name.name && ObjectName::of(&object.body) == *name)
    }

    pub fn has_work(&self) -> bool {
        self.steps.iter().any(|(action, _)| !matches!(action, ObjectAction::Keep | ObjectAction::Leave))
    }

    /// The other PVCs of a pod come along with one that the user has named alone. An application names all of its own.
    pub fn data_request(&self, goal: &UndoGoal, id: &str, machine_is_off: bool) -> DataRequest {
        let alone = !self.covers_namespace && !goal.application.is_only_data();
        DataRequest { id: id.to_owned(), claims: self.claims.clone(), alone, machine_is_off, ..DataRequest::default() }
    }

    /// The hand-written volumes that will exist when the operations begin.
    pub fn new_volumes(&self) -> Vec<LocalVolume> {
        let volumes = self.objects(ObjectAction::Create).filter(|it| kind_of(&it.body) == VOLUME);
        volumes.filter_map(|it| LocalVolume::of(apimachinery::json::from_value(&it.body).ok()?).ok()).collect()
    }
}

/// `saved` is the whole object of the goal. `is_own` says that no other application uses it, then or now.
fn action_for(
    goal: &UndoGoal,
    live: &ObjectSet,
    name: &ObjectName,
    saved: &Value,
    is_own: bool,
) -> Result<ObjectAction, RecoveryError> {
    let Some(current) = live.saved(name) else { return Ok(ObjectAction::Create) };
    if current.object.is_deleting() {
        return Err(deleting(&current.object, live));
    }
    if !name.can_be_set_back() || contents(&current.whole()) == contents(saved) {
        return Ok(ObjectAction::Keep);
    }

    // `helm uninstall --keep-history` leaves the record, and the release is missing all the same.
    let is_uninstalled = helm::is_record(&current.object) && helm::is_uninstalled(&current.object);
    let is_password = name.kind == "secret" && goal.with_data.contains(name);
    let goes_back = is_password || is_own && (goal.takes_back(name) || is_uninstalled);
    Ok(if goes_back { ObjectAction::SetBack } else { ObjectAction::Leave })
}

/// Whether a live record belongs to another installation than the saved record of the same revision.
fn is_reinstalled(record: &Value, saved: &ObjectSet) -> bool {
    saved.get(&ObjectName::of(record)).is_none_or(|saved| !helm::has_same_contents(record, saved))
}

/// The objects of the application that others use or manage by now.
fn shared_now(application: &Application, present: Option<&Application>, live: &ObjectSet) -> BTreeSet<ObjectName> {
    if application.name.kind == NAMESPACE {
        return BTreeSet::new();
    }

    let is_member = |name: &ObjectName| application.objects.has(name) || present.is_some_and(|it| it.objects.has(name));
    let names = live.within(application.namespace()).map(|(name, _)| name);
    let neighbours = names.filter(|name| name.is_workload() && !name.is_short_lived() && !is_member(name));
    let used = NeedGraph::of(live, application.namespace()).reach(neighbours.cloned().collect());

    let is_shared = |name: &&ObjectName| {
        let release = application.objects.get(name).and_then(helm::release_of);
        let is_installed = release.as_ref().is_some_and(|it| application.has_name(it)) && name.kind != CLAIM;
        live.get(name)
            .and_then(helm::release_of)
            .is_some_and(|other| !application.has_name(&other) && Some(other) != release)
            || used.contains(name) && !is_installed
    };
    application.own.iter().filter(|name| !application.has_name(name)).filter(is_shared).cloned().collect()
}

fn deleting(object: &Value, live: &ObjectSet) -> RecoveryError {
    let is_user = |(name, user): &(&ObjectName, &Value)| {
        let has_pods = user.i64_at("status/readyReplicas") > Some(0) && user.i64_at("spec/replicas") != Some(0);
        name.is_workload() && live.returns(name) && has_pods && !user.is_deleting() && uses_claim(user, object.name())
    };
    match live.within(object.namespace()).find(is_user).filter(|_| kind_of(object) == CLAIM) {
        Some((user, _)) => RecoveryError::ClaimInUse {
            claim: ObjectKey::new(object.namespace(), object.name()),
            user: user.to_string(),
        },
        None => RecoveryError::Deleting(describe(object)),
    }
}

pub fn is_kept_for(volume: &Value, claim: &Value) -> bool {
    let owner = &volume["spec"]["claimRef"];
    let is_free = owner.is_null() || (owner["namespace"] == claim.namespace() && owner["name"] == claim.name());
    let stays = volume.str_at("spec/persistentVolumeReclaimPolicy") == "Retain" || owner["uid"].is_null();
    is_free && stays && !volume.is_deleting()
}

/// `others` have the definition of a custom resource.
pub(super) fn prepare(plural: &str, object: &Value, others: &ObjectSet) -> ImportedObject {
    let group = group_of(object);
    let definition = others.get(&ObjectName::new("", DEFINITION, &format!("{plural}.{group}")));
    let has_status = definition.iter().flat_map(|one| one.array_at("spec/versions")).any(|version| {
        object.api_version() == format!("{group}/{}", text(&version["name"]))
            && version["subresources"]["status"].is_object()
    });
    let is_custom = built_in_kind(object).is_empty();

    let mut body = as_written(object);
    if is_custom && !has_status && !object["status"].is_null() {
        body["status"] = object["status"].clone();
    }
    if [VOLUME, DEFINITION].contains(&kind_of(object).as_str()) {
        remove_annotation(&mut body, OPERATION);
        body.metadata_mut().remove("finalizers");
    }
    let resource = ResourceType { is_custom, has_status, ..ResourceType::built_in(object.api_version(), plural) };
    ImportedObject { resource, original: object.clone(), body }
}

/// `current` with the contents, labels and annotations of `saved`.
pub fn with_saved_contents(saved: &Value, current: &Value) -> Value {
    let mut wanted = saved.clone();
    wanted["metadata"] = current["metadata"].clone();
    for part in ["labels", "annotations"] {
        wanted["metadata"][part] = saved["metadata"][part].clone();
    }

    if built_in_kind(saved) == "Service" && current["spec"]["clusterIP"].is_string() {
        for field in ["clusterIP", "clusterIPs"] {
            wanted["spec"][field] = current["spec"][field].clone();
        }
    }
    wanted
}
