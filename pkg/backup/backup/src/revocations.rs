//! Gives a snapshot the revocations that came after it, so that its restore makes no leaked key or token valid again.
//!
//! It learns of them from a newer snapshot, and from the server whose data it replaces.

use std::path::Path;

use auth::authn::{bootstrap_token, former_tokens, join_token};
use k8s_openapi::api::core::v1::Secret;
use pki::{JoinToken, KeySet};
use raft::offline;
use timeline::{Relation, Timeline};

use crate::archive::{Archive, Files};
use crate::error::Error;
use crate::server_files::TOKEN;

const SECRETS: &str = "/registry/core/secrets/kube-system/";

/// Whether [`keep`] needs this object of a newer snapshot.
pub fn is_needed(key: &[u8]) -> bool {
    let name = key.strip_prefix(SECRETS.as_bytes()).unwrap_or_default();
    name == join_token::SECRET.as_bytes() || name.starts_with(bootstrap_token::SECRET_PREFIX.as_bytes())
}

/// Takes over what the `newest` snapshot and the server in `data_dir` have revoked. That server may still run. `key_file` is
/// the administrator's file with keys for Secrets. Returns whether anything had been revoked.
pub fn keep(
    archive: &mut Archive,
    newest: Option<&Archive>,
    data_dir: &Path,
    key_file: Option<&Path>,
) -> Result<bool, Error> {
    let mut replaced = Vec::from_iter(token_hashes(archive, key_file));
    let mut has_changed = false;
    if let Some(newest) = newest {
        has_changed |= keep_files(&mut archive.files, &newest.files, &replaced)?;
        has_changed |= drop_deleted_tokens(archive, &newest.header.timeline(), &newest.state);
        replaced.extend(token_hashes(newest, key_file));
    }

    let server = data_dir.join("server");
    let mut files = KeySet::files_in(&server.join("tls"))?;
    files.extend(component_base::files::read_text(server.join(TOKEN))?.map(|token| (TOKEN.to_owned(), token)));
    Ok(keep_files(&mut archive.files, &files, &replaced)? || has_changed)
}

/// Adds what only the store of the stopped server in `data_dir` knows. One that cannot be read must not prevent the restore.
pub(crate) fn keep_those_of_store(archive: &mut Archive, data_dir: &Path) {
    let db = data_dir.join("server/db");
    if !bootstrap_tokens(&archive.state).is_empty()
        && let Ok(Some(timeline)) = offline::owner(&db).map(|owner| owner?.timeline())
        && let Ok(store) = offline::salvage(&db)
    {
        drop_deleted_tokens(archive, &timeline.at(store.state.revision().get()), &store.state);
    }
}

/// `None` if a Secret cannot be read, which the restore reports by itself.
fn token_hashes(archive: &Archive, key_file: Option<&Path>) -> Option<former_tokens::SecretData> {
    let record = archive.state.get(format!("{SECRETS}{}", join_token::SECRET).as_bytes())?;
    let keys = KeySet::secret_keys_in(&archive.files, key_file).ok()?;
    let stored = storage::Encryption { prefix: SECRETS, keys }.open(record);
    apimachinery::json::from_slice::<Secret>(stored.body()).ok()?.data
}

/// Takes the keys and the server token of the `later` files, if they are later indeed. A token is not if it was `replaced`.
fn keep_files(files: &mut Files, later: &Files, replaced: &[former_tokens::SecretData]) -> Result<bool, Error> {
    let has_new_keys = KeySet::keep_revocations(files, later)?;
    let [own, other] = [&*files, later].map(|files| JoinToken::parse(text_of(files, TOKEN)).ok());
    let Some((own, other)) = own.zip(other) else { return Ok(has_new_keys) };

    let ca_hash = Some(pki::fingerprint(text_of(files, "server-ca.crt").as_bytes()));
    let is_later = other.ca_hash == ca_hash && !replaced.iter().any(|it| former_tokens::contains(it, &other.secret));
    let token = JoinToken { ca_hash, ..if is_later { other } else { own.clone() } };
    files.retain(|(name, _)| name != TOKEN);
    files.push((TOKEN.to_owned(), format!("{token}\n")));
    Ok(has_new_keys || token.secret != own.secret)
}

fn text_of<'a>(files: &'a Files, name: &str) -> &'a str {
    files.iter().find(|(own, _)| own == name).map_or("", |(_, text)| text)
}

fn bootstrap_tokens(state: &mvcc::Snapshot) -> Vec<Vec<u8>> {
    let prefix = format!("{SECRETS}{}", bootstrap_token::SECRET_PREFIX);
    Vec::from_iter(state.range(prefix.as_bytes(), None).map(|record| record.key().to_vec()))
}

/// Drops the tokens of `coracle token create` that a later state lacks.
fn drop_deleted_tokens(archive: &mut Archive, later: &Timeline, state: &mvcc::Snapshot) -> bool {
    let is_later = archive.header.timeline().compare(later) == Relation::Behind;
    let mut deleted = bootstrap_tokens(&archive.state);
    deleted.retain(|key| is_later && state.get(key).is_none());
    archive.state = archive.state.moved_on(archive.state.revision().get(), &deleted);
    archive.header.objects = archive.header.objects.saturating_sub(deleted.len() as u64);
    !deleted.is_empty()
}
