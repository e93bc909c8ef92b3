//! The steps of each operation.

use client::Client;
use pki::KeySet;

use crate::inspection::ServerInspection;
use crate::server::{PeerMessage, RotationServer};
use crate::{Error, Operation, agents};

const RETRY: &str = "they follow by themselves when they return";
const RETRY_OR_FORCE: &str =
    "the old CAs are still trusted. Run the command again when these nodes are back, or with --force";
/// How often Secrets are encrypted and erased, if an election interrupts that or a late write leaves something behind.
const ROUNDS: usize = 3;

/// An operation in progress.
pub(crate) struct RotationRun<'a> {
    server: &'a RotationServer,
    admin: Client,
    /// All servers have them.
    keys: KeySet,
    done: &'a (dyn Fn(&str) + Send + Sync),
}

impl<'a> RotationRun<'a> {
    /// Checks that all servers answer, and completes a step that only some have taken.
    pub async fn begin(
        server: &'a RotationServer,
        admin: Client,
        done: &'a (dyn Fn(&str) + Send + Sync),
    ) -> Result<Self, Error> {
        server.storage.read_barrier().await?;
        let all: Vec<KeySet> = server.all_keys().await.into_iter().collect::<Result<_, _>>()?;
        let keys = all.into_iter().max_by_key(KeySet::generation).unwrap_or_else(|| server.pki.keys());
        let run = Self { server, admin, keys, done };
        run.tell_all(&PeerMessage::Install(run.keys.clone())).await?;
        Ok(run)
    }

    /// One server after the other, so that the first one decides between two commands at once. A server that joins
    /// meanwhile is told too.
    async fn tell_all(&self, message: &PeerMessage) -> Result<(), Error> {
        let mut told = Vec::new();
        while let Some(member) = self.server.members().await.into_iter().find(|member| !told.contains(&member.id)) {
            self.server.ask::<()>(&member, message).await?;
            told.push(member.id);
        }
        Ok(())
    }

    async fn step(
        &mut self,
        text: &str,
        step: impl FnOnce(&mut KeySet) -> Result<(), pki::Error>,
    ) -> Result<(), Error> {
        let next = self.keys.after(step)?;
        self.tell_all(&PeerMessage::Check(next.clone())).await?;
        self.tell_all(&PeerMessage::Install(next.clone())).await?;
        self.keys = next;
        (self.done)(text);
        Ok(())
    }

    /// Has the agents take the current CAs and get new certificates. Without a `remedy`, some may stay behind.
    async fn move_agents(&self, text: &str, remedy: Option<&'static str>) -> Result<(), Error> {
        let servers: Vec<String> = self.server.members().await.into_iter().map(|member| member.name).collect();
        match (agents::follow(&self.admin, self.keys.generation(), &servers).await?, remedy) {
            (names, _) if names.is_empty() => (self.done)(text),
            (names, Some(remedy)) => return Err(Error::Agents { names, remedy }),
            (names, None) => (self.done)(&format!("{text}, except on {}", names.join(", "))),
        }
        Ok(())
    }

    pub async fn perform(mut self, operation: Operation) -> Result<(), Error> {
        match operation {
            Operation::RotateCertificates => {
                self.step("the servers have new certificates", KeySet::renew_leaves).await?;
                self.move_agents("the agents have new certificates", Some(RETRY)).await
            }
            Operation::RotateAuthorities { force } => self.rotate_authorities(force).await,
            Operation::RevokeAdmin => {
                self.step("the servers refuse the old kubeconfigs and have written new ones", KeySet::revoke_admin)
                    .await?;
                self.move_agents("the agents refuse the old kubeconfigs", Some(RETRY)).await
            }
            Operation::RotateServiceAccountKey => {
                self.step("all servers know the new key", KeySet::prepare_service_key).await?;
                self.step("the new key signs tokens; those of earlier keys are still valid", KeySet::switch_service_key)
                    .await
            }
            Operation::RetireServiceAccountKeys => {
                self.step("tokens of earlier keys are refused", KeySet::retire_service_keys).await
            }
            Operation::EnableEncryption => self.enable_encryption().await,
            Operation::RotateEncryptionKeys => self.rotate_encryption_keys().await,
        }
    }

    async fn rotate_authorities(&mut self, force: bool) -> Result<(), Error> {
        if !self.keys.has_previous_authorities() {
            if !self.keys.has_next_authorities() {
                self.step("all servers trust the new CAs", KeySet::prepare_authorities).await?;
            }
            self.step("the new CAs sign, and the servers have new certificates", KeySet::switch_authorities).await?;
        }
        self.move_agents("the agents have new certificates", (!force).then_some(RETRY_OR_FORCE)).await?;
        self.step("the servers no longer trust the old CAs", KeySet::retire_authorities).await?;
        self.move_agents("the agents no longer trust the old CAs", (!force).then_some(RETRY)).await
    }

    async fn enable_encryption(&mut self) -> Result<(), Error> {
        // Before any change: it fails if a server cannot read its store's files.
        self.server.inspections().await?;
        if self.keys.secrets_key().is_none() && !self.keys.has_next_secrets_key() {
            self.prepare_secrets_key().await?;
        }
        self.finish_encryption(ServerInspection::is_clean, KeySet::retire_secrets_keys).await
    }

    /// Moves all Secrets to the last key of the key file, which all servers must have.
    pub async fn adopt_key_file(mut self) -> Result<(), Error> {
        // Another server was faster.
        if self.keys.relies_on_key_file() {
            return Ok(());
        }

        let is_from_file = self.keys.secrets_key().is_some_and(|(_, is_from_file)| is_from_file);
        if !is_from_file && !self.keys.has_next_secrets_key() {
            self.prepare_secrets_key().await?;
        }
        self.finish_encryption(ServerInspection::needs_only_current_key, KeySet::finish_adoption).await
    }

    async fn rotate_encryption_keys(&mut self) -> Result<(), Error> {
        if self.keys.secrets_key().is_none() {
            return Err(Error::NotEncrypted);
        }
        let inspections = self.server.inspections().await?;
        let has_next = self.keys.has_next_secrets_key();
        if has_next || !inspections.iter().all(|(_, inspection)| inspection.needs_only_current_key()) {
            (self.done)("an earlier run was interrupted; this one finishes it with the same key");
        } else {
            match self.prepare_secrets_key().await {
                // Only the last step of the earlier run is missing.
                Err(Error::NoNewKey) if !self.keys.previous_secrets_keys().is_empty() => {}
                // Scripts run this command after they have given the servers a key file.
                Err(Error::NoNewKey) if self.keys.has_adopted_key_file() => {
                    (self.done)("the servers have already taken the last key of the file");
                }
                prepared => prepared?,
            }
        }
        self.finish_encryption(ServerInspection::needs_only_current_key, KeySet::retire_secrets_keys).await
    }

    async fn prepare_secrets_key(&mut self) -> Result<(), Error> {
        let own = self.server.pki.newest_own_key()?;
        match (self.keys.secrets_key(), &own) {
            (Some((_, true)), None) => Err(Error::NoKeyFile),
            (Some((id, _)), Some(own)) if id == own.id() => Err(Error::NoNewKey),
            _ => self.step("all servers can read the new key", |keys| keys.prepare_secrets_key(own.as_ref())).await,
        }
    }

    /// The earlier keys go only when every server has looked into its files and `is_erased` holds for it.
    async fn finish_encryption(
        &mut self,
        is_erased: fn(&ServerInspection) -> bool,
        retire: fn(&mut KeySet) -> Result<(), pki::Error>,
    ) -> Result<(), Error> {
        if self.keys.has_next_secrets_key() {
            self.step("the new key encrypts", KeySet::switch_secrets_key).await?;
        }
        for round in 1..=ROUNDS {
            match self.encrypt_and_erase(is_erased).await {
                Err(Error::Store(_) | Error::NotErased(_)) if round < ROUNDS => {}
                outcome => {
                    outcome?;
                    break;
                }
            }
        }
        self.step("the stores have erased their earlier versions", retire).await
    }

    async fn encrypt_and_erase(&self, is_erased: fn(&ServerInspection) -> bool) -> Result<(), Error> {
        self.server.storage.encrypt_anew().await?;
        (self.done)("all Secrets in the store are encrypted with it");
        self.tell_all(&PeerMessage::EraseHistory).await?;
        let inspections = self.server.inspections().await?.into_iter();
        let behind: Vec<String> = inspections.filter(|(_, found)| !is_erased(found)).map(|(name, _)| name).collect();
        if behind.is_empty() { Ok(()) } else { Err(Error::NotErased(behind)) }
    }
}
