//! Publishes this server's own settings, follows those of the cluster, and says which parts must start again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_settings::plan::{FollowPlan, next_to_restart};
use cluster_settings::{
    Difference, LocalUnset, STORE_KEY, SavedSettings, ServerSettingsReport, SettingEffect, SettingValues,
    SettingsRecord, mixed,
};
use component_base::backoff::Backoff;
use component_base::watcher::PathWatcher;
use config::cluster_wide::RULES;
use tokio::time::sleep;

use super::peers::SettingsPeers;
use super::start::StartSettings;
use super::stored;
use crate::virtual_addresses;

/// The only file that a running API server reads again.
const RELOADED: &str = "authentication-config";
const RETRY: Duration = Duration::from_secs(10);
/// The cause of a refusal can go away without a change of the record.
const RETRY_REFUSED: Duration = Duration::from_secs(30);

pub struct SettingsFollower {
    peers: Arc<SettingsPeers>,
    /// The values of the parts that can start again by themselves. The other parts have those of the start.
    applied: SettingValues,
    /// Whether the store was encrypted when it got this server's values; `None` until it has them.
    published: Option<bool>,
    /// Why the cluster has refused this server's files.
    refusal: Option<Difference>,
    /// Whether the note of an `unset` on the stopped server is still on the disk.
    has_unset_note: bool,
    /// The contents of the server's own copy, and its key.
    saved: Option<(SavedSettings, Option<String>)>,
    /// The store's revision at the last look.
    seen: u64,
    report: ServerSettingsReport,
    own_file: Option<PathWatcher>,
}

impl SettingsFollower {
    pub fn new(peers: Arc<SettingsPeers>) -> anyhow::Result<Self> {
        let start = peers.start.lock().clone();
        let own_file = start.flags.authentication.authentication_config.as_ref().map(|file| PathWatcher::new([file]));
        let mut follower = Self {
            applied: start.values.clone(),
            refusal: None,
            has_unset_note: !start.unset.is_empty(),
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
        if self.report.wants_restart() && self.can_restart().await { Some(SettingEffect::Restart) } else { effect }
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
                () = sleep(RETRY), if self.report.problem.is_some() => self.published = None,
                () = sleep(RETRY_REFUSED), if self.refusal.is_some() => self.published = None,
                Ok(()) = own_file_changes => self.read_own_file(),
                () = self.turn_to_restart(), if self.report.wants_restart() => {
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
        let mut pause = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));
        while next_to_restart(&self.peers.report().await.servers, is_awaited) != Some(&self.peers.context.node_name) {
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
        let were_off = self.peers.context.current_options().off_everywhere.clone();
        let outcome = Box::pin(self.follow_record()).await;
        let effect = self.note(outcome).flatten();

        let are_off = self.parts_off_everywhere().await;
        let effect = effect.or((are_off != were_off).then_some(SettingEffect::Loops));
        let mut options = (*self.peers.context.current_options()).clone();
        options.off_everywhere = are_off;
        self.peers.context.set_current_options(options);
        effect
    }

    async fn parts_off_everywhere(&self) -> Vec<String> {
        let record = stored::read(&self.peers.storage).1.unwrap_or_default();
        let mut parts = record.values(&RULES).remove("disable").unwrap_or_default().texts;
        // A command's value counts here from this server's restart on.
        parts.retain(|part| self.peers.context.options.disable.contains(part));
        if record.has_local_items() {
            parts.extend(record.local_items_of_all(&self.peers.member_names().await));
        }
        parts
    }

    async fn follow_record(&mut self) -> anyhow::Result<Option<SettingEffect>> {
        let encrypts = self.peers.encrypts();
        if self.published != Some(encrypts) || self.peers.lacks_local_items() {
            let known = self.saved.as_ref().map(|(saved, _)| &saved.record);
            self.refusal = self.peers.publish(known).await.context("cannot store its own")?;
            self.published = Some(encrypts);
        }

        let (revision, record) = stored::read(&self.peers.storage);
        self.report.revision = revision;
        let start = self.peers.start.lock().clone();
        let saved = start.own.to_saved(&record?, revision, &RULES);
        let values = saved.record.values_of(&saved.server, &RULES);
        let outcome = if values == self.applied {
            self.save(&saved).map(|()| None)
        } else {
            self.apply(&start, &saved, values.clone()).await
        };
        if let Err(error) = &outcome {
            let keys = start.own.keys_to_unset(&values, &format!("{error:#}"), &RULES);
            self.report.unusable = keys.into_iter().map(str::to_owned).collect();
        } else {
            self.report.unusable.clear();
            self.remove_unused_copies(&start);
        }

        let differences = self.differences(&start, &saved.record).await;
        for new in differences.iter().filter(|difference| !self.report.differences.contains(&difference.text)) {
            tracing::warn!("this server {}. {}", new.text, new.remedy);
        }
        (self.report.differences, self.report.remedies) =
            differences.into_iter().map(|it| (it.text, it.remedy)).unzip();
        outcome
    }

    async fn apply(
        &mut self,
        start: &StartSettings,
        saved: &SavedSettings,
        values: SettingValues,
    ) -> anyhow::Result<Option<SettingEffect>> {
        let context = self.peers.context.clone();
        let (_, authentication) = self.peers.try_values(start, &values, self.peers.scratch_directory()?.path()).await?;
        self.save(saved)?;

        let started = mixed(&start.values, &values, |key| key == RELOADED);
        let plan = FollowPlan::new(&started, &self.applied, &values, &RULES);
        let files = SavedSettings::files_directory(&context.options.common.data_dir);
        let options = start.options_with(&plan.usable, &files)?;

        let reloads = options.authentication.authentication_config
            == context.options.authentication.authentication_config
            && context.authentication.can_become(&authentication);
        self.report.pending = plan.pending;
        self.report.pending.extend((!reloads).then(|| RELOADED.to_owned()));

        context.set_current_options(options);
        self.applied = values;
        Ok(plan.effect)
    }

    /// A value that waits for a restart keeps the files of the start until then.
    fn remove_unused_copies(&self, start: &StartSettings) {
        let copied = self.applied.iter().filter(|(key, value)| start.own.files.get(*key) != Some(value));
        let of_start = start.values.iter().filter(|(key, _)| self.report.pending.contains(key));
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

    fn save(&mut self, saved: &SavedSettings) -> anyhow::Result<()> {
        let context = &self.peers.context;
        let keys = context.pki.secret_keys();
        let with_key = (saved.clone(), keys.active());
        if self.saved.as_ref() != Some(&with_key) {
            with_key.0.write(&context.options.common.data_dir, &keys, &RULES)?;
            // A server that cannot read its copy would restart for the same values for ever.
            ensure!(self.read_saved()?.is_some(), "its copy of them has disappeared");
            self.saved = Some(with_key);
        }

        if self.has_unset_note {
            LocalUnset::remove(&context.options.common.data_dir)?;
            self.has_unset_note = false;
        }
        Ok(())
    }

    /// Shares an edit that this server's own authentication accepts. That logs the reason for any other.
    fn read_own_file(&mut self) {
        let mut start = (**self.peers.start.lock()).clone();
        let Some(value) = start.flags.own_settings().ok().and_then(|mut now| now.remove(RELOADED)) else { return };
        let issuers = crate::context::account_issuers(&self.peers.context.options);
        let next = crate::authentication::AuthenticationSetup::read(&start.flags.authentication, &issuers);
        if next.is_ok_and(|next| self.peers.context.authentication.can_become(&next)) {
            start.own.files.insert(RELOADED.to_owned(), value);
            *self.peers.start.lock() = Arc::new(start);
            self.published = None;
        }
    }

    async fn differences(&self, start: &StartSettings, record: &SettingsRecord) -> Vec<Difference> {
        let context = &self.peers.context;
        let mut in_files = start.own.accepted.clone();
        in_files.retain(|key, _| !start.own.is_edited(key));
        let mut differences = record.differences(&start.own.server, &in_files, &RULES);
        differences.extend(self.refusal.clone());
        if !self.peers.encrypts() && !in_files.keys().all(|key| RULES.is_public(key)) {
            differences.push(Difference {
                text: "shares its secret settings only after `coracle secrets-encrypt enable`".to_owned(),
                remedy: "Run `coracle secrets-encrypt enable`.".to_owned(),
            });
        }

        let node_ips = *context.node_ips.borrow();
        if let Err(error) = virtual_addresses::check(&context.current_options(), &node_ips).await {
            differences.push(Difference {
                text: format!("cannot hold the virtual IPs: {error:#}"),
                remedy: "Correct that server's network or files, and run `systemctl restart coracle` there.".to_owned(),
            });
        }
        differences
    }
}
