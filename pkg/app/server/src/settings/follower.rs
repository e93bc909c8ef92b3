//! Publishes this server's own settings, follows those of the cluster, and says which parts must start again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_settings::{STORE_KEY, SavedSettings, ServerSettingsReport, SettingEffect, SettingValues, SettingsRecord};
use component_base::backoff::Backoff;
use component_base::watcher::PathWatcher;
use config::cluster_wide::RULES;
use storage::UpdateError;
use tokio::time::sleep;

use super::peers::SettingsPeers;
use super::start::{StartSettings, mixed};
use super::stored;
use crate::virtual_addresses;

/// The only file that a running API server reads again.
const RELOADED: &str = "authentication-config";
const RETRY: Duration = Duration::from_secs(10);
/// After an edit of a file, all servers must have been ready for this long. The user may be restarting them in turn.
const QUIET_SECONDS: u64 = 30;

pub struct SettingsFollower {
    peers: Arc<SettingsPeers>,
    /// The values of the parts that can start again by themselves. The other parts have those of the start.
    applied: SettingValues,
    /// Whether the store was encrypted when it got this server's values; `None` until it has them.
    published: Option<bool>,
    /// The contents of the server's own copy, and its key.
    saved: Option<(SavedSettings, Option<String>)>,
    /// The store's revision at the last look.
    seen: u64,
    report: ServerSettingsReport,
    own_file: Option<PathWatcher>,
}

impl SettingsFollower {
    pub fn new(peers: Arc<SettingsPeers>) -> anyhow::Result<Self> {
        let own = peers.own.lock().clone();
        let own_file = own.flags.authentication.authentication_config.as_ref().map(|file| PathWatcher::new([file]));
        let mut follower = Self {
            applied: own.values.clone(),
            published: None,
            saved: None,
            seen: 0,
            report: ServerSettingsReport::default(),
            own_file: own_file.transpose().context("--authentication-config")?,
            peers,
        };
        let key = follower.peers.context.pki.secret_keys().active();
        follower.saved = follower.read_saved().unwrap_or_default().map(|saved| (saved, key));
        Ok(follower)
    }

    /// Catches up at the start. The server is not ready yet, so a restart need not wait for the other servers.
    pub async fn first(&mut self) -> Option<SettingEffect> {
        let effect = self.look().await;
        if self.wants_restart() && self.can_restart().await { Some(SettingEffect::Restart) } else { effect }
    }

    /// Waits for the next change. Call it when the parts have started again for the last one.
    pub async fn next(&mut self) -> SettingEffect {
        loop {
            self.peers.report.lock().clone_from(&self.report);
            let own_file_changes = async {
                match &self.own_file {
                    Some(watcher) => watcher.changed().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = stored::changed(&self.peers.storage, STORE_KEY, self.seen) => {}
                () = sleep(RETRY), if self.report.problem.is_some() => {}
                Ok(()) = own_file_changes => self.read_own_file(),
                () = self.turn_to_restart(), if self.wants_restart() => {
                    if self.can_restart().await {
                        return SettingEffect::Restart;
                    }
                    continue;
                }
            }

            if let Some(effect) = self.look().await {
                return effect;
            }
        }
    }

    fn wants_restart(&self) -> bool {
        !self.report.pending.is_empty() && self.report.problem.is_none()
    }

    /// The user may be halfway through an edit of this machine's files.
    async fn can_restart(&mut self) -> bool {
        let outcome = host::restart::check().await.context("it needs a restart, which would fail");
        let can_restart = self.note(outcome).is_some();
        if can_restart {
            tracing::info!(settings = self.report.pending.join(", "), "restarting for new settings of the cluster");
        }
        can_restart
    }

    /// Nothing announces that another server is ready, so this asks, but only while a restart is due.
    async fn turn_to_restart(&self) {
        let is_awaited = self.saved.as_ref().is_some_and(|(saved, _)| saved.record.is_awaited);
        let quiet_seconds = if is_awaited { 1 } else { QUIET_SECONDS };
        let mut pause = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));
        while self.peers.report().await.next_to_restart(quiet_seconds) != Some(&self.peers.context.node_name) {
            pause.wait().await;
        }
    }

    fn note<T>(&mut self, outcome: anyhow::Result<T>) -> Option<T> {
        let problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
        if let Some(problem) = problem.as_ref().filter(|problem| client::should_log(problem)) {
            tracing::error!(problem, "cannot use the cluster's settings; keeping the previous ones");
        }
        self.report.problem = problem;
        outcome.ok()
    }

    async fn look(&mut self) -> Option<SettingEffect> {
        self.seen = self.peers.storage.revision().get();
        let outcome = Box::pin(self.follow_record()).await;
        self.note(outcome)?
    }

    async fn follow_record(&mut self) -> anyhow::Result<Option<SettingEffect>> {
        if self.published != Some(self.peers.encrypts()) {
            self.publish().await.context("cannot store its own")?;
        }

        let (revision, record) = stored::read(&self.peers.storage);
        self.report.revision = revision;
        let own = self.peers.own.lock().clone();
        let record = record?.with(own.declaration(&[]), &RULES);
        let values = record.values_of(&own.server, &RULES);
        let effect = if values == self.applied {
            self.save(&own, &record)?;
            None
        } else {
            self.apply(&own, &record, values).await?
        };

        self.remove_unused_copies(&own);

        let differences = self.differences(&own, &record).await;
        for difference in differences.iter().filter(|difference| !self.report.differences.contains(difference)) {
            tracing::warn!("this server {difference}");
        }
        self.report.differences = differences;
        Ok(effect)
    }

    async fn publish(&mut self) -> anyhow::Result<()> {
        let SettingsPeers { storage, context, .. } = &*self.peers;
        let own = self.peers.own.lock().clone();
        let encrypts = self.peers.encrypts();
        loop {
            storage.read_barrier().await?;
            let (revision, stored) = stored::read(storage);
            let members = Vec::from_iter(self.peers.members().await.into_iter().map(|member| member.name));
            // An earlier version leaves the record out when it replaces the key for Secrets.
            let known = stored.as_ref().ok().or(self.saved.as_ref().map(|(saved, _)| &saved.record));
            let mut record = known.cloned().unwrap_or_default();
            record.inherit(&own.inherited);
            if own.keeps_wireguard {
                record.change(&super::start::to_wireguard());
            }
            let mut record = record.with(own.declaration(&members), &RULES);
            record.retain(|key| encrypts || RULES.is_public(key));
            if stored.is_ok_and(|stored| stored == record) {
                break;
            }

            match stored::replace(storage, revision, &record).await {
                Err(UpdateError::Refused(_)) => {}
                outcome => break outcome?,
            }
        }

        *self.peers.own.lock() =
            Arc::new(StartSettings { before: Some(own.own.clone()), keeps_wireguard: false, ..(*own).clone() });
        self.published = Some(encrypts);
        membership::reset::forget_snapshot_settings(&context.options.common.data_dir);
        Ok(())
    }

    async fn apply(
        &mut self,
        own: &StartSettings,
        record: &SettingsRecord,
        values: SettingValues,
    ) -> anyhow::Result<Option<SettingEffect>> {
        let context = self.peers.context.clone();
        let (_, authentication) = self.peers.try_values(own, &values, self.peers.scratch_directory()?.path()).await?;
        self.save(own, record)?;

        // The parts that start again must not see a value that the others get only with a restart.
        let waits = |key: &str| key != RELOADED && RULES.has(key, |rules| rules.effect == SettingEffect::Restart);
        let usable = mixed(&values, &own.values, waits);
        let options = own.options_with(&usable, &SavedSettings::files_directory(&context.options.common.data_dir))?;

        let keys_of = |effect| RULES.rules.iter().filter(move |(_, rules)| rules.effect == effect).map(|(key, _)| key);
        let reloads = options.authentication.authentication_config
            == context.options.authentication.authentication_config
            && context.authentication.can_become(&authentication);
        let needs_restart = |key: &&String| match key.as_str() {
            RELOADED => !reloads,
            key => !RULES.are_equal(key, own.values.get(key), values.get(key)),
        };
        self.report.pending = keys_of(SettingEffect::Restart).filter(needs_restart).cloned().collect();

        let has_changed = |effect: &SettingEffect| keys_of(*effect).any(|key| self.applied.get(key) != values.get(key));
        let effect = [SettingEffect::Gateway, SettingEffect::Loops].into_iter().find(has_changed);
        context.set_current_options(options);
        self.applied = values;
        Ok(effect)
    }

    /// A value that waits for a restart keeps the files of the start until then.
    fn remove_unused_copies(&self, own: &StartSettings) {
        let copied = self.applied.iter().filter(|(key, value)| own.own.get(*key) != Some(value));
        let of_start = own.values.iter().filter(|(key, _)| self.report.pending.contains(key));
        let used = copied.chain(of_start).filter(|(key, _)| RULES.has(key, |rules| rules.is_file));

        let directory = SavedSettings::files_directory(&self.peers.context.options.common.data_dir);
        if let Err(error) = cluster_settings::remove_unused_copies(&directory, used) {
            tracing::warn!(%error, "cannot remove the copy of a file that no setting names any more; delete it");
        }
    }

    fn read_saved(&self) -> Result<Option<SavedSettings>, cluster_settings::SettingsError> {
        let options = &self.peers.context.options;
        SavedSettings::read(&options.common.data_dir, options.encryption.secrets_encryption_key_file.as_deref())
    }

    fn save(&mut self, own: &StartSettings, record: &SettingsRecord) -> anyhow::Result<()> {
        let context = &self.peers.context;
        let keys = context.pki.secret_keys();
        let saved = SavedSettings { server: own.server.clone(), own: own.own.clone(), record: record.clone() };
        let with_key = (saved, keys.active());
        if self.saved.as_ref() != Some(&with_key) {
            with_key.0.write(&context.options.common.data_dir, &keys, &RULES)?;
            // A server that cannot read its copy would restart for the same values for ever.
            ensure!(self.read_saved()?.is_some(), "its copy of them has disappeared");
            self.saved = Some(with_key);
        }
        Ok(())
    }

    /// Shares an edit that this server's own authentication accepts. That logs the reason for any other.
    fn read_own_file(&mut self) {
        let mut own = (**self.peers.own.lock()).clone();
        let Some(value) = own.flags.own_settings().ok().and_then(|mut now| now.remove(RELOADED)) else { return };
        let issuers = crate::context::account_issuers(&self.peers.context.options);
        let next = crate::authentication::AuthenticationSetup::read(&own.flags.authentication, &issuers);
        if next.is_ok_and(|next| self.peers.context.authentication.can_become(&next)) {
            own.own.insert(RELOADED.to_owned(), value);
            *self.peers.own.lock() = Arc::new(own);
            self.published = None;
        }
    }

    async fn differences(&self, own: &StartSettings, record: &SettingsRecord) -> Vec<String> {
        let context = &self.peers.context;
        let mut differences = record.differences(&own.server, &own.own, &RULES);
        if !self.peers.encrypts() && !own.own.keys().all(|key| RULES.is_public(key)) {
            differences.push("shares its secret settings only after `coracle secrets-encrypt enable`".to_owned());
        }

        let node_ips = *context.node_ips.borrow();
        if let Err(error) = virtual_addresses::check(&context.current_options(), &node_ips).await {
            differences.push(format!("cannot hold the virtual addresses: {error:#}"));
        }
        differences
    }
}
