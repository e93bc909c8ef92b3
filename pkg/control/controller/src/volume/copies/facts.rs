//! Gathers the facts for a plan.

use client::{Cached as _, ObjectKey};
use volume_api::counter::CopyCounter;
use volume_api::files::RepositoryName;
use volume_api::keys;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationStep, VolumeOperation};
use volume_plan::{ClaimUser, ClusterFacts, NodeFacts, NodeReport, PodFacts, observe, operation, upkeep, versions};

use super::VolumeCopyController;
use super::jobs::StepError;
use crate::pod::SlimPod;
use crate::skeleton::Error;

/// `None` for a pod that has finished, unless a drain still waits for its volumes. That one no longer counts as on its node.
fn user_of(pod: &SlimPod) -> Option<ClaimUser> {
    let is_evicted = pod.is_deleting() && pod.conditions.iter().any(|it| it.reason == "EvictionByEvictionAPI");
    if pod.is_finished() && !is_evicted {
        return None;
    }

    let facts = PodFacts {
        key: ObjectKey::of(pod),
        uid: pod.uid.to_string(),
        node: if pod.is_finished() { String::new() } else { pod.node_name.to_string() },
        has_started: pod.phase != "Pending" || pod.containers.iter().any(|it| it.running || it.terminated.is_some()),
        has_controller: pod.controller().is_some(),
        is_deleting: pod.is_deleting(),
        is_evicted,
        asks_for_permit: pod.asks_for_permit(),
    };
    let claims = pod.claims.iter().map(|claim| claim.name.to_string()).collect();
    Some(ClaimUser { namespace: pod.namespace.to_string(), claims, pod: Some(facts) })
}

impl VolumeCopyController {
    /// These volumes with their claims and pods, and all nodes without their reports.
    pub(super) async fn facts_of(&self, volumes: Vec<LocalVolume>) -> Result<ClusterFacts, Error> {
        let mut facts = ClusterFacts {
            now: self.context.now(),
            cluster: self.settings.cluster.clone(),
            is_starting: self.surveys.is_starting(),
            ..ClusterFacts::default()
        };
        for volume in volumes.iter().filter(|volume| !volume.claim.name.is_empty()) {
            facts.claims.extend(self.claim_of(volume).await?);
            let pods = self.pods_by_claim.get(&volume.claim.to_string());
            for user in pods.iter().filter_map(|pod| user_of(pod)) {
                if facts.users.iter().all(|known| known.pod != user.pod) {
                    facts.users.push(user);
                }
            }
        }

        for node in self.nodes.list() {
            facts.nodes.insert(node.name().to_owned(), NodeFacts::of(&node, NodeReport::Silent));
        }
        Ok(ClusterFacts { volumes, ..facts })
    }

    /// The names of the volumes that share a pod or a standby copy with this one.
    pub(super) fn partners_of(&self, volume: &LocalVolume) -> Vec<String> {
        let mut names: Vec<String> = volume.record.standby.last.iter().flat_map(|copy| &copy.with).cloned().collect();
        for pod in self.pods_by_claim.get(&volume.claim.to_string()) {
            let claims = pod.claims.iter().filter_map(|claim| self.claims.get(&pod.namespace, &claim.name));
            names.extend(claims.map(|claim| claim.volume.to_string()));
        }

        names.retain(|name| *name != volume.name && !name.is_empty());
        names.sort();
        names.dedup();
        names
    }

    pub(super) async fn facts_for_operation(&self, operation: &VolumeOperation) -> Result<ClusterFacts, StepError> {
        let step = operation.status.step;
        let mut volumes = Vec::new();
        for plan in operation.status.claims.iter().filter(|plan| !plan.volume.is_empty() && !step.has_ended()) {
            volumes.extend(self.live(&plan.volume).await?);
            if let Some(copied) = plan.copied_from.as_ref().filter(|copied| copied.volume != plan.volume) {
                volumes.extend(self.live(&copied.volume).await?);
            }
        }
        let mut facts = self.facts_of(volumes).await?;
        if step > OperationStep::Copying || operation::is_cancelled(operation) {
            return Ok(facts);
        }

        let is_planning = operation::is_planning(operation);
        if is_planning {
            let reading = observe::read_objects(&self.context.client, Some(operation.namespace()), &mut facts);
            reading.await.map_err(Error::from)?;
        }
        if operation.spec.action == OperationAction::Backup {
            return Ok(facts);
        }

        let copies_version = operation.status.claims.iter().any(|plan| plan.copied_from.is_some());
        self.add_reports(&mut facts, is_planning || copies_version).await?;
        if step == OperationStep::Planning {
            self.add_choices(&mut facts, operation).await?;
        } else if is_planning && operation::lacks_objects(&facts, operation) {
            let claims = claims_of(&facts, operation);
            self.add_backups(&mut facts, &claims).await?;
        }
        if operation::needs_storage_users(&facts, operation) {
            observe::read_storage_users(&self.context.client, &mut facts).await.map_err(Error::from)?;
        }
        Ok(facts)
    }

    /// The backups and the nodes from which a plan chooses.
    async fn add_choices(&self, facts: &mut ClusterFacts, operation: &VolumeOperation) -> Result<(), StepError> {
        let mut claims = claims_of(facts, operation);
        if let Some(id) = operation.spec.version() {
            // A version on a disk returns also while the bucket is out of reach.
            if claims
                .first()
                .is_none_or(|claim| facts.claim(claim).is_none() || versions::find(facts, claim, id).is_none())
            {
                let granted = claims.iter().filter_map(|claim| facts.volume_of(claim)?.record.granted.as_ref());
                let others = granted.filter_map(|granted| Some(RepositoryName::parse(&granted.repository)?.claim));
                let all: Vec<_> = others.chain(claims.iter().cloned()).collect();
                self.add_backups(facts, &all).await?;
            }
        } else if matches!(operation.spec.action, OperationAction::Restore | OperationAction::Recover) {
            self.add_backups(facts, &claims).await?;

            // The backups name further claims of the same instants.
            let mut further = Vec::new();
            for name in facts.backups.entries.iter().flat_map(|entry| &entry.description.with) {
                let claim = ObjectKey::new(operation.namespace(), name);
                if !claims.contains(&claim) && !further.contains(&claim) {
                    further.push(claim);
                }
            }
            self.add_backups(facts, &further).await?;
            claims = claims_of(facts, operation);
        }

        for claim in claims {
            let target =
                operation.spec.new_claim.as_ref().map_or(claim.clone(), |it| ObjectKey::new(&claim.namespace, it));
            self.add_misfits(facts, &claim, target).await?;
        }
        Ok(())
    }

    pub(super) async fn add_backups(&self, facts: &mut ClusterFacts, claims: &[ObjectKey]) -> Result<(), StepError> {
        if claims.is_empty() {
            return Ok(());
        }

        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        let listing = self.settings.reader.list(claims, &secret).await?;
        facts.backups.entries.extend(listing.entries);
        facts.backups.warnings.extend(listing.warnings);
        facts.backups.unreadable.extend(listing.unreadable);
        Ok(())
    }

    /// Gives the next backup of these volumes its counter.
    pub(super) async fn count_backup(&self, volumes: &[LocalVolume]) -> Result<CopyCounter, StepError> {
        let mut facts = self.facts_of(Vec::new()).await?;
        let uncounted = volumes.iter().filter(|volume| upkeep::needs_recount(&facts.cluster, volume));
        let claims: Vec<_> = uncounted.map(|volume| volume.claim.clone()).collect();
        self.add_backups(&mut facts, &claims).await?;

        let counter = upkeep::next_counter(&facts, volumes);
        for volume in volumes {
            self.update(&volume.name, |now| upkeep::reserve_counter(&facts, now, counter)).await?;
        }
        Ok(counter)
    }

    /// `target` gets the data of `claim`. They differ if a restore creates a new claim.
    pub(super) async fn add_misfits(
        &self,
        facts: &mut ClusterFacts,
        claim: &ObjectKey,
        target: ObjectKey,
    ) -> Result<(), Error> {
        // A released volume is known by its own name, or by that of its deleted claim.
        let named = facts.volume(&claim.name);
        let volume = facts.volume_of(claim).or(named).or_else(|| facts.volumes.iter().find(|it| it.claim == *claim));
        let backups = facts.backups.entries.iter().filter(|entry| entry.repository.claim == *claim);
        let described = backups.max_by_key(|entry| entry.counter()).map(|entry| &entry.description.volume);
        let class = facts.claim(&target).and_then(|claim| claim.spec.as_ref()?.storage_class_name.as_deref());
        let class =
            class.or_else(|| volume.map(|it| &it.object).or(described)?.spec.as_ref()?.storage_class_name.as_deref());

        let misfits =
            self.settings.placement.misfits(&target.namespace, &target.name, class.unwrap_or_default()).await?;
        facts.misfits.insert(named.map_or(target, |volume| volume.claim.clone()), misfits);
        Ok(())
    }
}

fn claims_of(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<ObjectKey> {
    let names = volume_plan::with_partners(facts, operation.namespace(), &operation.spec).concat();
    names.iter().map(|name| ObjectKey::new(operation.namespace(), name)).collect()
}
