//! The cluster's join tokens, in a Secret.
//!
//! It holds only hashes, so that nobody can join with what the store or a backup contains. After `coracle token rotate`,
//! the other servers get the token itself through [`rotation::Rotations::follow_token`].

use std::collections::BTreeMap;

use anyhow::bail;
use auth::authn::{former_tokens, join_token};
use client::{Api, Client};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use membership::reset;

use crate::context::{ServerContext, TOKEN_FILE};

pub const NOT_OF_CLUSTER: &str = "--token is not this cluster's token: leave it out, or replace the cluster's with `coracle token rotate`. To join \
     the cluster of that token instead, run `coracle machine rejoin`";

/// Creates the Secret at the first start, and updates the tokens that have changed.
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
    let before = known.data.clone();
    let data = known.data.get_or_insert_default();
    follow_restore(data, context)?;
    if data.get(join_token::SERVER) == Some(&server) {
        context.save_token()?;
    } else if former_tokens::contains(data, &context.token.secret) {
        tracing::info!("`coracle token rotate` has replaced the token of this start; the cluster's token counts");
    } else if context.explicit_token {
        bail!(NOT_OF_CLUSTER);
    }
    data.extend(agent.map(|agent| (join_token::AGENT.to_owned(), agent)));
    if known.data != before {
        api.replace(join_token::SECRET, &PostParams::default(), &known).await?;
    }
    Ok(())
}

/// A restore leaves the newest token that it knows of in the file. The first start makes the restored Secret agree.
fn follow_restore(data: &mut former_tokens::SecretData, context: &ServerContext) -> anyhow::Result<()> {
    let data_dir = &context.options.common.data_dir;
    if reset::snapshot_settings(data_dir)?.is_none() {
        return Ok(());
    }

    let newest = pki::JoinToken::parse(&std::fs::read_to_string(data_dir.join(TOKEN_FILE))?)?.secret;
    let is_known = data.get(join_token::SERVER).is_some_and(|hash| hash.0 == join_token::hash(&newest).as_bytes());
    if !is_known && !former_tokens::contains(data, &newest) {
        // The settings may have a token from between the two, with which this server must still start.
        if context.token.secret != newest {
            former_tokens::replace(data, &context.token.secret);
        }
        former_tokens::replace(data, &newest);
    }
    Ok(())
}
