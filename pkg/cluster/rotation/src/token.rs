//! Brings a new server token to every server. The store has only its hash, and `coracle token rotate` writes the file of
//! one server; the others ask that one. So a snapshot from any server has the token that is valid in it.

use std::sync::Arc;
use std::time::Duration;

use auth::authn::join_token;
use client::{Informers, WatchScope};
use component_base::backoff::exponential_delay;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;

use crate::Error;
use crate::server::{PeerMessage, RotationServer};

const NAMESPACE: &str = "kube-system";
/// Pauses while no server has the token, doubled each time. The command writes its file just after the Secret.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn follow(server: Arc<RotationServer>, informers: Informers) -> Result<(), Error> {
    let secrets = informers.get::<Secret>(WatchScope::object(NAMESPACE, join_token::SECRET));
    let mut changes = secrets.subscribe();
    let mut failures = 0;
    loop {
        let pause = exponential_delay(PAUSE_FIRST, PAUSE_MAX, failures);
        let known = secrets.store().get(NAMESPACE, join_token::SECRET);
        let hash =
            known.and_then(|known| String::from_utf8(known.data.as_ref()?.get(join_token::SERVER)?.0.clone()).ok());
        let is_valid = match hash {
            Some(hash) => server.token_with_hash(&hash).is_some() || fetch(&server, hash).await?,
            None => true,
        };
        if !is_valid && pause == PAUSE_MAX && client::should_log("server token") {
            tracing::warn!(
                "the token in server/token is no longer valid, and no server that answers has the new one; \
                 `coracle token rotate` creates another"
            );
        }
        failures = match tokio::time::timeout(if is_valid { Duration::MAX } else { pause }, changes.next()).await {
            Ok(Some(_)) => 0,
            Ok(None) => return Ok(()),
            Err(_) => failures + 1,
        };
    }
}

/// Returns false if no server has the token.
async fn fetch(server: &RotationServer, hash: String) -> Result<bool, Error> {
    let members = server.members().await;
    let message = PeerMessage::Token(hash.clone());
    let answers = join_all(members.iter().map(|member| server.ask::<Option<String>>(member, &message))).await;
    let Some(secret) = answers.into_iter().flatten().flatten().find(|secret| join_token::hash(secret) == hash) else {
        return Ok(false);
    };
    pki::join_token(&server.token_file, "server", &server.pki.server_ca().cert_pem(), Some(&secret))?;
    tracing::info!("server/token has the cluster's new token");
    Ok(true)
}
