//! The settings with which a server starts: its own, merged with those of its last run, its snapshot or the cluster that it joins.

use std::path::Path;

use anyhow::Context as _;
use cluster_settings::plan::OwnSettings;
use cluster_settings::{
    LocalUnset, STORE_KEY, SavedSettings, SettingValue, SettingValues, SettingsChange, SettingsRecord,
};
use config::ServerOptions;
use config::cluster_wide::RULES;
use join::ClusterClient;
use join::protocol::SharedSettings;
use membership::{ServerDirectory, reset};
use overlay::Backend;

use super::{check, newer};

#[derive(Clone)]
pub struct StartSettings {
    /// The server's own flags and files.
    pub(super) flags: ServerOptions,
    pub(super) own: OwnSettings,
    pub(super) unset: LocalUnset,
    /// The revision of the saved record.
    pub(super) revision: u64,
    /// The options with the edits that wait for the cluster's checks, if there are any.
    pub proposed: Option<Box<ServerOptions>>,
    /// Values that a restored record lacks: from the snapshot's header, and from the data that it has replaced.
    pub(super) inherited: SettingValues,
    /// A restore has brought back another backend than the WireGuard of this server, and the store does not know yet.
    pub keeps_wireguard: bool,
    /// The record and the values that the server starts with.
    pub(super) record: SettingsRecord,
    pub(super) values: SettingValues,
    /// Whether the data directory had a cluster, so that no other one was asked.
    pub has_joined: bool,
}

/// The record in the state of a snapshot. It is empty if an earlier version saved that.
pub fn recorded_in(state: &backup::restore::StoreState, keys: pki::SecretKeys) -> anyhow::Result<SettingsRecord> {
    let Some(stored) = state.range(STORE_KEY.as_bytes(), None).next() else { return Ok(SettingsRecord::default()) };
    let encryption = storage::Encryption { prefix: registry::SECRET_KEYS, keys };
    Ok(SettingsRecord::parse(encryption.open(stored).body())?)
}

pub(super) fn set_wireguard(record: &mut SettingsRecord, server: &str) {
    let value = SettingValue::new(vec![Backend::WireGuard.as_str().to_owned()]);
    let change = SettingsChange { values: [("flannel-backend".to_owned(), Some(value))].into() };
    record.change(&change, &[server.to_owned()]);
}

impl StartSettings {
    /// Also returns the checked options with these settings.
    pub async fn find(flags: ServerOptions) -> anyhow::Result<(Self, ServerOptions)> {
        let data_dir = flags.common.data_dir.clone();
        let mut settings = Self::of_last_run(flags)?;
        if !settings.has_joined {
            if let Some(record) = settings.ask_cluster().await? {
                settings.arrive_at(record)?;
            }
        } else if let Some(header) = reset::snapshot_settings(&data_dir)? {
            let record = settings.read_restored(&header)?;
            settings.arrive_at(record)?;
            settings.keep_later_additions(&header).await;
            settings.keep_wireguard(&header);
        }

        let files = SavedSettings::files_directory(&data_dir);
        let options = match settings.merge(&files).await {
            Err(error) if settings.has_joined => {
                let newer = newer::ask_others(&settings.flags, settings.revision).await;
                let newer =
                    newer.with_context(|| format!("{error:#}; no other server can be asked for newer settings"))?;
                settings.merge_newer(newer, &files).await.ok_or(error)?
            }
            outcome => outcome?,
        };
        Ok((settings, options))
    }

    /// The same without a change, and without asking another server. It copies the cluster's files to `files`.
    pub(super) async fn predict(flags: ServerOptions, files: &Path) -> anyhow::Result<(Self, ServerOptions)> {
        let mut settings = Self::of_last_run(flags)?;
        let options = settings.merge(files).await?;
        Ok((settings, options))
    }

    /// The cluster may have dropped the value that keeps this server down.
    async fn merge_newer(&mut self, newer: Option<SettingsRecord>, files: &Path) -> Option<ServerOptions> {
        self.record = newer?;
        let options = self.merge(files).await.ok()?;
        tracing::info!("the settings of the last run fail; starting with newer ones from another server");
        Some(options)
    }

    /// After a join or a restore, the cluster has yet to check this server's values.
    fn arrive_at(&mut self, record: SettingsRecord) -> anyhow::Result<()> {
        self.own = OwnSettings::new(&self.own.server, &self.flags.own_settings()?, None, &RULES);
        self.record = record;
        Ok(())
    }

    fn of_last_run(flags: ServerOptions) -> anyhow::Result<Self> {
        let data_dir = &flags.common.data_dir;
        let has_joined = ServerDirectory::of(data_dir).has_joined();
        let key_file = flags.encryption.secrets_encryption_key_file.as_deref();
        let saved = if has_joined { SavedSettings::read(data_dir, key_file) } else { Ok(None) };
        let saved = saved.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the settings of the last run; taking them from the store");
            None
        });

        let record = saved.as_ref().map(|saved| saved.record.clone()).unwrap_or_default();
        let server = host::identity::node_name(flags.node.node_name.as_deref())?;
        let mut own = OwnSettings::new(&server, &flags.own_settings()?, saved.as_ref(), &RULES);
        if saved.is_none() {
            own = own.trusted();
        }
        own.check_ranges(&record, &RULES).with_context(|| {
            let used = record.values(&RULES);
            let ranges = RULES.rules.iter().filter(|(_, rules)| rules.is_range);
            let ranges = Vec::from_iter(ranges.map(|(key, _)| format!("{key} {}", RULES.describe(key, used.get(key)))));
            format!("this server's files must keep the cluster's ranges ({})", ranges.join(" and "))
        })?;

        Ok(Self {
            record,
            own,
            unset: if saved.is_some() { LocalUnset::read(data_dir)? } else { LocalUnset::default() },
            revision: saved.map_or(0, |saved| saved.revision),
            proposed: None,
            inherited: SettingValues::new(),
            keeps_wireguard: false,
            values: SettingValues::new(),
            has_joined,
            flags,
        })
    }

    async fn ask_cluster(&self) -> anyhow::Result<Option<SettingsRecord>> {
        let member = &self.flags.member;
        let (Some(url), Some(token)) = (&member.server, member.token.read()?) else { return Ok(None) };
        let record = ClusterClient::find(url, &token, None).await?.request_settings().await?;
        Ok(Some(SettingsRecord::parse(record.to_string().as_bytes())?))
    }

    fn read_restored(&mut self, header: &SharedSettings) -> anyhow::Result<SettingsRecord> {
        let data_dir = &self.flags.common.data_dir;
        let key_file = self.flags.encryption.secrets_encryption_key_file.as_deref();
        let keys = pki::Pki::secret_keys_in(&data_dir.join("server/tls"), key_file)?;
        let mut record = recorded_in(&backup::restore::state_in(data_dir)?, keys).with_context(|| {
            let marker = data_dir.join("server").join(backup::restore::SETTINGS);
            format!("cannot read the snapshot's settings; to start with this server's own, delete {}", marker.display())
        })?;

        // The default of --cluster-dns follows --service-cidr, which comes first in this order.
        for (flag, text) in header.iter().rev() {
            let so_far = self.flags.with_settings(&self.own.files, &self.inherited, data_dir)?.shared_settings();
            if so_far.get(flag) != Some(text) {
                self.inherited.insert(flag.trim_start_matches('-').to_owned(), SettingValue::new(vec![text.clone()]));
            }
        }
        record.inherit(&self.inherited);
        Ok(record)
    }

    /// A restore must not turn off the backups and protections that were turned on after the snapshot.
    async fn keep_later_additions(&mut self, header: &SharedSettings) {
        let mut more = self.clone();
        let has_bucket = self.record.values(&RULES).keys().any(|key| RULES.has(key, |rules| rules.is_of_bucket));
        for (key, value) in self.values_before_restore().unwrap_or_default() {
            let rules = &RULES.rules[&key];
            let is_decided = header.contains_key(&format!("--{key}")) || (rules.is_of_bucket && has_bucket);
            // The snapshot may be older than the encryption, which this key demands.
            if (rules.spreads || rules.adds_up) && !is_decided && key != "secrets-encryption" {
                more.inherited.insert(key, value);
            }
        }

        more.record.inherit(&more.inherited);
        let values = more.own.start(&more.record, &RULES).wanted;
        match more.checked_options(&values, &SavedSettings::files_directory(&self.flags.common.data_dir)).await {
            Ok(_) => *self = more,
            Err(error) => tracing::warn!("keeping no setting from after the snapshot: {error:#}"),
        }
    }

    /// The running nodes would follow the snapshot's backend, and send clear text.
    fn keep_wireguard(&mut self, header: &SharedSettings) {
        let backend_in = |values: &SettingValues| values.get("flannel-backend")?.joined().parse().ok();
        let used = self.values_before_restore().as_ref().and_then(backend_in).or_else(|| backend_in(&self.own.files));
        let restored = header.get("--flannel-backend").and_then(|name| name.parse().ok());
        if used == Some(Backend::WireGuard) && restored.is_some() && restored != used {
            tracing::warn!("the snapshot has another flannel-backend; keeping wireguard-native");
            self.keeps_wireguard = true;
        }

        // This server's older file would outweigh that of the server which has turned WireGuard on.
        let wanted = backend_in(&self.own.start(&self.record, &RULES).wanted);
        let is_overruled = backend_in(&self.own.files).is_some_and(|own| Some(own) != wanted);
        self.keeps_wireguard |= wanted == Some(Backend::WireGuard) && is_overruled;
        if self.keeps_wireguard {
            set_wireguard(&mut self.record, &self.own.server);
        }
    }

    /// `None` unless the restore has replaced data of the same cluster.
    fn values_before_restore(&self) -> Option<SettingValues> {
        let data_dir = &self.flags.common.data_dir;
        let aside = data_dir.join("server").join(backup::restore::BEFORE_RESTORE);
        let replaced = membership::store_owner(&aside.join("db")).ok()??;
        let restored = membership::store_owner(&data_dir.join("server/db")).ok()??;
        replaced.timeline()?.is_related_to(&restored.timeline()?).then_some(())?;

        let saved =
            SavedSettings::read_in(&aside, self.flags.encryption.secrets_encryption_key_file.as_deref()).ok()??;
        // The server's files speak for themselves.
        let mut values = saved.record.values(&RULES);
        values.retain(|key, value| saved.own.get(key) != Some(value));
        Some(values)
    }

    /// A join that is interrupted may go on while the cluster cannot be asked.
    pub fn save_for_join(&self, keys: &pki::SecretKeys) -> anyhow::Result<()> {
        let saved = self.own.to_saved(&self.record, 0, &RULES);
        Ok(saved.write(&self.flags.common.data_dir, keys, &RULES)?)
    }

    pub(super) fn options_with(&self, values: &SettingValues, files: &Path) -> anyhow::Result<ServerOptions> {
        let mut options = self.flags.with_settings(&self.own.files, values, files)?.with_implied();
        // Other servers make the backups that they have asked for.
        if options.disable_controller_manager && !self.flags.volumes.volume_backups {
            options.volumes.volume_backups = false;
        }
        Ok(options)
    }

    /// Whether the user has just given this server the key.
    pub fn is_new(&self, key: &str) -> bool {
        let is_edited = self.own.is_edited(key) && !self.own.is_newcomer && !self.own.is_refused;
        self.own.files.contains_key(key) && (is_edited || !self.has_joined)
    }

    async fn merge(&mut self, files: &Path) -> anyhow::Result<ServerOptions> {
        let record = self.unset.applied_to(&self.record, &self.own.server, &RULES);
        let mut outcome = self.merge_with(&record, files).await;
        // Nothing has checked an `unset` on the stopped server.
        if outcome.is_err() && record != self.record {
            outcome = self.merge_with(&self.record.clone(), files).await.or(outcome);
        }
        outcome
    }

    async fn merge_with(&mut self, record: &SettingsRecord, files: &Path) -> anyhow::Result<ServerOptions> {
        let plan = self.own.start(record, &RULES);
        self.values = plan.wanted;
        let mut outcome = self.checked_options(&self.values, files).await;
        if let Some(fallback) = plan.fallback.filter(|_| outcome.is_err())
            && let Ok(options) = self.checked_options(&fallback, files).await
        {
            self.values = fallback;
            outcome = Ok(options);
        }
        let options = outcome.map_err(|error| self.with_remedy(error))?;

        let Some(cautious) = plan.cautious.filter(|_| !self.flags.names_pipe()) else { return Ok(options) };
        let Ok(without_edits) = self.checked_options(&cautious, files).await else {
            // The attempt may have replaced copies of files.
            return self.options_with(&self.values, files);
        };
        self.values = cautious;
        self.proposed = Some(Box::new(options));
        Ok(without_edits)
    }

    fn with_remedy(&self, error: anyhow::Error) -> anyhow::Error {
        if self.values == self.own.files {
            return error;
        }

        let subject = "this server's settings together with the cluster's";
        let keys = self.own.keys_to_unset(&self.values, &format!("{error:#}"), &RULES).join(" ");
        if keys.is_empty() || !self.has_joined {
            return error.context(format!("{subject} (`coracle settings` shows both)"));
        }
        anyhow::anyhow!("{subject}: {error:#}. To do without them, run `coracle settings unset {keys}` and start again")
    }

    async fn checked_options(&self, values: &SettingValues, files: &Path) -> anyhow::Result<ServerOptions> {
        let options = self.options_with(values, files)?;
        if self.flags.names_pipe() {
            // A pipe can be read once, and the start refuses a wrong policy by itself.
            check::values(&options)?;
        } else {
            check::control_plane(&options).await?;
        }
        Ok(options)
    }
}
