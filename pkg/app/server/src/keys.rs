//! This server's part in renewing certificates and replacing keys.

use std::sync::Arc;

use anyhow::bail;
use component_base::Shutdown;
use config::ServerOptions;
use pki::Pki;
use rotation::Rotations;
use storage::Storage;

use crate::context::{ServerContext, TOKEN_FILE};
use crate::kubeconfig;

/// Refuses to serve Secrets that this server cannot read, and says when a key file is not in use yet.
pub fn check_secrets(context: &ServerContext, storage: &Storage) -> anyhow::Result<()> {
    let pki = &context.pki;
    let is_missing = |id: &String| !id.is_empty() && !pki.secret_keys().has(id);
    if let Some(id) = storage.encrypted_by_key().into_keys().find(is_missing) {
        bail!(pki::Error::SecretKeyMissing(id));
    }
    match (pki.keys().secrets_key(), pki.newest_own_key()?) {
        (None, _) if context.options.encryption.secrets_encryption => bail!(
            "--secrets-encryption: this cluster does not encrypt Secrets yet; start without the flag, and run `coracle secrets-encrypt enable`"
        ),
        (None, None) => tracing::warn!(
            "Secrets are not encrypted in the store; run `coracle secrets-encrypt enable` when all servers are upgraded"
        ),
        (Some((id, true)), Some(own)) if id != own.id() => {
            tracing::warn!(
                "the last key of --secrets-encryption-key-file is not in use; run `coracle secrets-encrypt rotate-keys`"
            );
        }
        _ => {}
    }
    Ok(())
}

/// Writes the files that have a certificate or the hash of a CA, and the copies of Secrets that lack the store's key.
fn write_files(options: &ServerOptions, pki: &Pki) -> anyhow::Result<()> {
    kubeconfig::write(options, pki)?;
    pki::join_token(&options.common.data_dir.join(TOKEN_FILE), "server", &pki.server_ca().cert_pem(), None)?;
    agent::offline_secrets::keep_only_encrypted(&options.common.data_dir, &pki.secret_keys())
}

pub fn rotations(context: &ServerContext, storage: Storage) -> Rotations {
    let options = Arc::clone(&context.options);
    let pki = context.pki.clone();
    let write_files = Box::new(move || write_files(&options, &pki).map_err(|error| format!("{error:#}").into()));
    Rotations::new(rotation::RotationServer {
        pki: context.pki.clone(),
        certificates: context.certificates.clone(),
        storage,
        write_files,
        data_dir: context.options.common.data_dir.clone(),
        token_file: context.options.common.data_dir.join(TOKEN_FILE),
        progress: Default::default(),
    })
}

/// Renews the server's certificates and the administrator's kubeconfig until shutdown.
pub fn keep_renewed(context: &ServerContext, shutdown: &Shutdown) {
    let options = Arc::clone(&context.options);
    let pki = context.pki.clone();
    let certificates = context.certificates.clone();
    pki::renewal::keep_renewed(shutdown, move || {
        certificates.renew()?;
        write_files(&options, &pki)
    });
}
