//! The cluster's join tokens, in a Secret.
//!
//! It holds only hashes, so that nobody can join with what the store or a backup contains. After `coracle token rotate`,
//! the other servers get the token itself through [`rotation::Rotations::follow_token`].

use std::collections::BTreeMap;

use anyhow::bail;
use auth::authn::join_token;
use client::{Api, Client};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use membership::former_tokens;

use crate::context::ServerContext;

pub const NOT_OF_CLUSTER: &str =
    "--token is not this cluster's token: leave it out, or replace the cluster's with `coracle token rotate`";

/// Creates the Secret at the first start, and updates the agents' token when it has changed.
///
/// # Errors
///
/// `--token` was given, but has never been the cluster's token.
pub async fn publish(client: Client, context: &ServerContext) -> anyhow::Result<()> {
    let api: Api<Secret> = Api::namespaced(client, "kube-system");
    let hash = |token: &str| ByteString(join_token::hash(token).into_bytes());
    let server = hash(&context.token.secret);
    let agent = context.options.member.agent_token().map(hash);
    let Some(mut known) = api.get_opt(join_token::SECRET).await? else {
        let mut data = BTreeMap::new();
        data.insert(join_token::SERVER.to_owned(), server);
        data.extend(agent.map(|agent| (join_token::AGENT.to_owned(), agent)));
        let metadata = ObjectMeta { name: Some(join_token::SECRET.to_owned()), ..ObjectMeta::default() };
        let secret = Secret { metadata, data: Some(data), type_: Some("Opaque".to_owned()), ..Secret::default() };
        api.create(&PostParams::default(), &secret).await?;
        return context.save_token();
    };
    let data = known.data.get_or_insert_default();
    if data.get(join_token::SERVER) == Some(&server) {
        context.save_token()?;
    } else if data.get(former_tokens::KEY).is_some_and(|list| former_tokens::contains(&list.0, &server.0)) {
        tracing::info!("`coracle token rotate` has replaced the token of this start; the cluster's token counts");
    } else if context.explicit_token {
        bail!(NOT_OF_CLUSTER);
    }
    if let Some(agent) = agent.filter(|agent| data.get(join_token::AGENT) != Some(agent)) {
        data.insert(join_token::AGENT.to_owned(), agent);
        api.replace(join_token::SECRET, &PostParams::default(), &known).await?;
    }
    Ok(())
}
