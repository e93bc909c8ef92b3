//! What an import will do, and the order of its steps.

use std::collections::{BTreeMap, HashMap, HashSet};

use addons::manifests::IMPORT_STARTED;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use client::ObjectKey;
use futures::future::LocalBoxFuture;
use serde_json::Value;

use crate::cluster::{ClusterApi, describe};
use crate::copy::VolumeCopier;
use crate::difference::is_different;
use crate::earlier_import::{ImportRecord, ImportSource};
use crate::error::{ImportError, ImportProgress, Reporter};
use crate::inventory::{Inventory, group_of};
use crate::left_out::{self, UnmetNeed};
use crate::objects::{self, ObjectWriter};
use crate::prepare::{ImportedObject, ObjectPreparation};
use crate::problems::{self, ImportProblem};
use crate::selection::{self, ObjectSelection, SYSTEM, SYSTEM_PATH};
use crate::volumes::{self, NodeMap, VolumeCopy};
use crate::workloads::StopTargets;
use crate::{helper, switch};

const HELPER_IMAGE: &str = "busybox:1.37";

#[derive(Debug, Default)]
pub struct ImportOptions {
    pub is_data_only: bool,
    /// The old cluster is off, and the new nodes have its directories.
    pub is_same_machine: bool,
    /// Go on although the old cluster has changed objects that an earlier import has brought.
    pub keeps_existing: bool,
    /// Old names with new ones.
    pub nodes: Vec<(String, String)>,
    pub skipped: Vec<ObjectKey>,
    pub helper_image: Option<String>,
}

pub struct ImportPlan {
    /// In the order of their creation.
    objects: Vec<ImportedObject>,
    pub copies: Vec<VolumeCopy>,
    /// The claims whose old volumes have the policy `Retain`.
    retained: HashSet<ObjectKey>,
    skipped: Vec<ObjectKey>,
    /// The old cluster's workloads that still run and must stop.
    pub to_stop: Vec<String>,
    /// The objects of which the new cluster has another version. [`Self::check`] finds them.
    pub different: Vec<String>,
    /// The objects that the old cluster has changed or deleted since an earlier import. [`Self::check`] finds them too.
    pub outdated: Vec<String>,
    source: ImportSource,
    keeps_existing: bool,
    /// The state of `kube-system` after the import.
    last_state: &'static str,
    pub problems: Vec<ImportProblem>,
    /// Their problems are among the others.
    needs: Vec<UnmetNeed>,
    pub helper_image: String,
}

impl ImportPlan {
    pub fn new<'a>(
        old: &'a Inventory,
        new: &'a ClusterApi,
        options: &'a ImportOptions,
    ) -> LocalBoxFuture<'a, Result<Self, ImportError>> {
        Box::pin(async move {
            let system = new.get(SYSTEM_PATH).await?;
            if old.get("namespaces", "", SYSTEM).is_some_and(|own| own.uid() == system.uid()) {
                return Err(ImportError::SameCluster);
            }
            Self::for_nodes(old, &new.list("/api/v1/nodes").await?, options)
        })
    }

    /// The plan for a new cluster that does not exist yet, and will have the old one's nodes.
    pub fn for_same_machines(old: &Inventory) -> Result<Self, ImportError> {
        Self::for_nodes(old, old.of("nodes"), &ImportOptions { is_same_machine: true, ..ImportOptions::default() })
    }

    fn for_nodes(old: &Inventory, new_nodes: &[Value], options: &ImportOptions) -> Result<Self, ImportError> {
        let is_unknown =
            |claim: &&ObjectKey| old.get("persistentvolumeclaims", &claim.namespace, &claim.name).is_none();
        if let Some(claim) = options.skipped.iter().find(is_unknown) {
            return Err(ImportError::UnknownClaim(claim.to_string()));
        }
        let selection = ObjectSelection::new(old);
        let of_users: Vec<_> = old.all().filter(|(resource, object)| selection.is_imported(resource, object)).collect();
        let all: Vec<_> = of_users.iter().map(|(_, object)| *object).collect();
        let mut problems = problems::find(old, &all, new_nodes);
        let needs = left_out::find(old, &selection, &all);
        problems.extend(needs.iter().map(|need| need.problem.clone()));
        let nodes = NodeMap::new(old, new_nodes, &options.nodes, options.is_same_machine)?;
        let (copies, retained) = plan_copies(old, &all, &nodes, options, &mut problems);
        let preparation = ObjectPreparation { old, nodes: &nodes, copies: &copies };
        let wanted = of_users.iter().filter(|(resource, object)| {
            let is_replaced = object.kind() == "PersistentVolume" && volumes::is_provisioned(object);
            !is_replaced && (!options.is_data_only || selection::is_data(resource, object))
        });
        let mut objects: Vec<_> = wanted.map(|(resource, object)| preparation.prepare(resource, object)).collect();
        objects
            .sort_by_key(|object| export::apply_order(if object.resource.is_custom { "" } else { object.body.kind() }));
        let targets = StopTargets::new(old);
        let running = targets.workloads().into_iter().filter(|(_, workload)| switch::stop_patch(workload).is_some());
        let to_stop = running.filter(|_| !options.is_same_machine).map(|(_, workload)| describe(workload)).collect();
        let bare = targets.bare_pods().filter(|_| !options.is_same_machine);
        problems.extend(bare.map(|pod| {
            ImportProblem::of(pod, "it uses a volume and has no controller", "delete it before the import")
        }));
        let helper_image = options.helper_image.clone().unwrap_or_else(|| helper_image_of(old));
        Ok(Self {
            objects,
            copies,
            retained,
            skipped: options.skipped.clone(),
            to_stop,
            different: Vec::new(),
            outdated: Vec::new(),
            source: ImportSource::of(old),
            keeps_existing: options.keeps_existing,
            last_state: if options.is_data_only { IMPORT_STARTED } else { volumes::COMPLETE },
            needs,
            problems,
            helper_image,
        })
    }

    /// Asks the new cluster about each object, without a change.
    pub fn check<'a>(&'a mut self, new: &'a ClusterApi) -> LocalBoxFuture<'a, Result<(), ImportError>> {
        Box::pin(async move {
            let namespaces = new.list("/api/v1/namespaces").await?;
            let crds = self.objects.iter().filter(|object| object.body.kind() == "CustomResourceDefinition");
            let groups: HashSet<_> = crds.map(|crd| crd.body.str_at("spec/group")).collect();
            for object in &self.objects {
                let namespace = object.body.namespace();
                let has_namespace = namespace.is_empty() || namespaces.iter().any(|one| one.name() == namespace);
                if has_namespace && let Some(existing) = new.find(&object.path()).await? {
                    self.different.extend(is_different(&object.body, &existing).then(|| describe(&object.body)));
                    continue;
                }
                let is_defined_later = groups.contains(group_of(&object.resource.api_version));
                let refusal = objects::find_refusal(new, object, has_namespace, is_defined_later).await?;
                let remedy = "change it in the old cluster, or create it yourself after the import";
                self.problems.extend(
                    refusal.map(|why| ImportProblem::of(&object.body, format!("it would be refused: {why}"), remedy)),
                );
            }
            for need in &self.needs {
                if new.find(&need.path).await?.is_some() {
                    self.problems.retain(|problem| *problem != need.problem);
                }
            }
            self.problems.sort();
            self.outdated = ImportRecord::compare(&self.source, &self.objects, new).await?.outdated;
            Ok(())
        })
    }

    /// The number of objects of each kind.
    pub fn counts(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        self.objects.iter().for_each(|object| *counts.entry(object.body.kind()).or_default() += 1);
        counts
    }

    /// Tries the pods of each copy, so that the old workloads do not stop for an import that cannot succeed.
    pub fn rehearse<'a>(
        &'a self,
        old: &'a ClusterApi,
        new: &'a ClusterApi,
        report: Reporter<'a>,
    ) -> LocalBoxFuture<'a, Result<(), ImportError>> {
        Box::pin(async move {
            let copier = VolumeCopier { source: old, new, image: &self.helper_image, report };
            for copy in &self.copies {
                let outcome = copier.rehearse(copy, self.retained.contains(&copy.claim)).await;
                tokio::try_join!(helper::remove_all(old), helper::remove_all(new))?;
                outcome.map_err(|error| ImportError::Blocked(format!("the data of {}: {error}", copy.claim)))?;
            }
            self.refuse_outdated(&self.outdated)
        })
    }

    fn refuse_outdated(&self, outdated: &[String]) -> Result<(), ImportError> {
        if outdated.is_empty() || self.keeps_existing { Ok(()) } else { Err(ImportError::Outdated(outdated.to_vec())) }
    }

    /// `source` is the cluster whose nodes have the old directories. Its workloads must be stopped.
    pub fn apply<'a>(
        &'a self,
        source: &'a ClusterApi,
        new: &'a ClusterApi,
        report: Reporter<'a>,
    ) -> LocalBoxFuture<'a, Result<(), ImportError>> {
        Box::pin(async move {
            let record = ImportRecord::compare(&self.source, &self.objects, new).await?;
            self.refuse_outdated(&record.outdated)?;
            record.save().await?;

            // Quotas and webhooks could refuse the other objects, and the pods that copy.
            let last = self
                .objects
                .partition_point(|object| object.resource.is_custom || !export::is_applied_last(object.body.kind()));
            let mut writer = ObjectWriter {
                cluster: new,
                report,
                uids: HashMap::new(),
                created: 0,
                failures: Vec::new(),
                postponed: HashSet::new(),
            };
            volumes::set_state(new, SYSTEM_PATH, Some(volumes::WAITING)).await?;
            writer.write(&self.objects[..last]).await?;
            for claim in &self.skipped {
                volumes::set_state(new, &volumes::claim_path(claim), None).await?;
            }
            let refusals = writer.failures.len();
            let copier = VolumeCopier { source, new, image: &self.helper_image, report };
            let clean_up = async || tokio::try_join!(helper::remove_all(source), helper::remove_all(new));
            clean_up().await?;
            for copy in &self.copies {
                if let Err(error) = copier.copy(copy, self.retained.contains(&copy.claim)).await {
                    writer.failures.push(format!("the data of {}: {error}", copy.claim));
                }
                clean_up().await?;
            }
            // The pods of the webhooks are stopped, so a second run could not get past them.
            let has_all_data = writer.failures.len() == refusals;
            if has_all_data && writer.postponed.is_empty() {
                writer.write(&self.objects[last..]).await?;
            }
            if has_all_data && writer.postponed.is_empty() {
                volumes::set_state(new, SYSTEM_PATH, Some(self.last_state)).await?;
            }
            let existing = writer.uids.len() - writer.created;
            report(ImportProgress::Done(format!("Created {} objects; {existing} existed already.", writer.created)));
            if writer.failures.is_empty() { Ok(()) } else { Err(ImportError::Incomplete(writer.failures)) }
        })
    }
}

/// Also returns the claims whose volumes have the policy `Retain`.
fn plan_copies(
    old: &Inventory,
    imported: &[&Value],
    nodes: &NodeMap<'_>,
    options: &ImportOptions,
    problems: &mut Vec<ImportProblem>,
) -> (Vec<VolumeCopy>, HashSet<ObjectKey>) {
    let of_kind =
        |kind| imported.iter().copied().filter(move |object| object.api_version() == "v1" && object.kind() == kind);
    let claims: HashSet<_> =
        of_kind("PersistentVolumeClaim").map(|claim| ObjectKey::new(claim.namespace(), claim.name())).collect();
    let mut copies = Vec::new();
    let mut retained = HashSet::new();
    // The claims of ephemeral volumes end with their pods.
    for volume in of_kind("PersistentVolume")
        .filter(|volume| volumes::claim_of(volume).is_none_or(|claim| claims.contains(&claim)))
    {
        let copy = || {
            let claim = volumes::claim_of(volume).filter(|claim| !options.skipped.contains(claim))?;
            let directory =
                volumes::directory(volume).filter(|_| !options.is_same_machine || volumes::is_provisioned(volume))?;
            let old_node = volumes::node_of(volume, old.of("nodes"))?;
            let new_node = nodes.get(old_node)?.name().to_owned();
            let old_node = if options.is_same_machine { new_node.clone() } else { old_node.to_owned() };
            Some(VolumeCopy { claim, old_node, directory: directory.to_owned(), new_node })
        };
        match copy() {
            Some(copy) => {
                retained
                    .extend((volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain").then(|| copy.claim.clone()));
                copies.push(copy);
            }
            None => problems.push(problems::of_volume(volume, options.is_same_machine)),
        }
    }
    copies.sort_by(|a, b| a.claim.cmp(&b.claim));
    // The volumes of several claims may be one directory, and stay so.
    let mut places = HashSet::new();
    copies.retain(|copy| places.insert((copy.old_node.clone(), copy.directory.clone())));
    (copies, retained)
}

/// The old nodes have pulled this one already.
fn helper_image_of(old: &Inventory) -> String {
    let settings = old.get("configmaps", SYSTEM, "local-path-config");
    let pods =
        settings.and_then(|map| apimachinery::decode::decode_yaml_documents(text(&map["data"]["helperPod.yaml"])).ok());
    let image = pods.as_ref().and_then(|pods| pods.first()?["spec"]["containers"][0]["image"].as_str());
    image.unwrap_or(HELPER_IMAGE).to_owned()
}

#[cfg(test)]
mod tests;
