//! Proposes commands and this server's files to the cluster, and stores what passes.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult};
use cluster_settings::plan::{ClusterFacts, OwnSettings, Proposal};
use cluster_settings::{Difference, LocalUnset, Refusal, SavedSettings, SettingsChange, SettingsRecord};
use config::cluster_wide::RULES;
use storage::UpdateError;

use super::peers::SettingsPeers;
use super::start::{StartSettings, set_wireguard};
use super::stored;

const ATTEMPTS_MAX: usize = 10;
const REFUSED: u16 = 422;

impl SettingsPeers {
    pub(super) async fn member_names(&self) -> Vec<String> {
        self.members().await.into_iter().map(|member| member.name).collect()
    }

    async fn facts(&self, record: SettingsRecord) -> ClusterFacts {
        ClusterFacts { record, members: self.member_names().await, encrypts: self.encrypts() }
    }

    /// Stores a command that no server objects to, and returns its revision.
    pub async fn change(&self, change: &SettingsChange) -> ApiResult<u64> {
        let unavailable = |error: &dyn std::fmt::Display| ApiError::service_unavailable(error.to_string());
        let refused = |why: Refusal| ApiError::new(REFUSED, "Invalid", format!("nothing is changed: {why}"));
        for _ in 0..ATTEMPTS_MAX {
            self.storage.read_barrier().await.map_err(|error| unavailable(&error))?;
            let (revision, record) = stored::read(&self.storage);
            let facts = self.facts(record.map_err(ApiError::internal)?).await;
            let start = self.start.lock().clone();
            let proposal = Proposal::of_command(&facts, change, &RULES).map_err(refused)?;
            let record = self.checked(proposal, &start.own).await.map_err(refused)?;

            match stored::replace(&self.storage, revision, &record).await {
                Ok(()) => return Ok(stored::read(&self.storage).0),
                Err(UpdateError::Refused(_)) => {}
                Err(error) => return Err(unavailable(&error)),
            }
        }
        Err(unavailable(&stored::ConcurrentChange))
    }

    /// Stores the values of this server's files that pass, and says why others do not. `known` is its saved record.
    pub(super) async fn publish(&self, known: Option<&SettingsRecord>) -> anyhow::Result<Option<Difference>> {
        let mut start = (**self.start.lock()).clone();
        self.publish_unset(&std::mem::take(&mut start.unset)).await?;

        let (own, refusal) = loop {
            self.storage.read_barrier().await?;
            let (revision, stored) = stored::read(&self.storage);
            // The saved copy stands in for a record that cannot be read, as when its key is gone.
            let mut record = stored.as_ref().ok().or(known).cloned().unwrap_or_default();
            record.inherit(&start.inherited);
            if start.keeps_wireguard {
                set_wireguard(&mut record, &start.own.server);
            }

            let facts = self.facts(record).await;
            let (record, own, refusal) = self.propose_files(&facts, &start).await;
            let record = self.with_local_items(facts.storable(record, &RULES));
            if stored.is_ok_and(|stored| stored == record) {
                break (own, refusal);
            }
            match stored::replace(&self.storage, revision, &record).await {
                Err(UpdateError::Refused(_)) => {}
                outcome => break outcome.map(|()| (own, refusal))?,
            }
        };

        let difference = refusal.map(|why| own.describe_refusal(&why, &RULES));
        start.inherited.clear();
        *self.start.lock() = Arc::new(StartSettings { own, keeps_wireguard: false, ..start });
        membership::reset::forget_snapshot_settings(&self.context.options.common.data_dir);
        Ok(difference)
    }

    async fn publish_unset(&self, unset: &LocalUnset) -> anyhow::Result<()> {
        if unset.is_empty() {
            return Ok(());
        }

        self.storage.read_barrier().await?;
        let change = unset.change(&stored::read(&self.storage).1.unwrap_or_default(), &RULES);
        match self.change(&change).await {
            Err(error) if error.code() == REFUSED => {
                tracing::warn!(%error, "the cluster refuses the `unset` of this server")
            }
            Err(error) => anyhow::bail!("{error}"),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Returns the next record, this server's state with it, and the first refusal.
    async fn propose_files(
        &self,
        facts: &ClusterFacts,
        start: &StartSettings,
    ) -> (SettingsRecord, OwnSettings, Option<Refusal>) {
        let mut refusal = None;
        for goal in start.own.goals(&RULES) {
            let outcome = async {
                let proposal = Proposal::of_files(facts, &start.own, &goal, &RULES)?;
                let keys = proposal.keys.join(", ");
                // The checks would read the pipe again.
                let record =
                    if start.flags.names_pipe() { proposal.record } else { self.checked(proposal, &goal).await? };
                if !keys.is_empty() {
                    tracing::info!(settings = keys, "the cluster accepts new values from this server's files");
                }
                Ok::<_, Refusal>(record)
            };
            let outcome = outcome.await;
            match outcome {
                Ok(record) => return (record, goal, refusal),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        (facts.record.clone(), start.own.refused(), refusal)
    }

    fn with_local_items(&self, mut record: SettingsRecord) -> SettingsRecord {
        let options = &self.context.options;
        let implied: &[&str] = match (options.disable_apiserver, options.disable_agent) {
            (true, _) => &["dns", "ingress"],
            (false, true) => &["ingress"],
            (false, false) => &[],
        };
        let mut given = self.start.lock().own.local_items.clone();
        // The other parts have no objects.
        given.retain(|part| part == "dns" || part == "ingress");
        record.note_local_items(&self.context.node_name, &given, implied);
        record
    }

    pub(super) fn lacks_local_items(&self) -> bool {
        stored::read(&self.storage).1.is_ok_and(|record| self.with_local_items(record.clone()) != record)
    }

    /// For a start that fails with an open store: saves a newer record with other values, and returns whether there is one.
    pub fn save_newer(&self) -> anyhow::Result<bool> {
        let options = &self.context.options;
        let data_dir = &options.common.data_dir;
        let key_file = options.encryption.secrets_encryption_key_file.as_deref();
        let Some(saved) = SavedSettings::read(data_dir, key_file)? else { return Ok(false) };
        let (revision, record) = stored::read(&self.storage);
        let newer = self.start.lock().own.to_saved(&record?, revision, &RULES);
        if revision <= saved.revision || newer.record.values(&RULES) == saved.record.values(&RULES) {
            return Ok(false);
        }

        newer.write(data_dir, &self.context.pki.secret_keys(), &RULES)?;
        Ok(true)
    }
}
