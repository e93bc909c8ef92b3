//! `coracle token`: the tokens with which machines join.
//!
//! See <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/>.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{anyhow, bail};
use auth::authn::{bootstrap_token, former_tokens, join_token};
use client::Api;
use config::joining::{AdminOptions, TokenCommand, TokenCreate};
use config::store::StoreOutputFormat;
use futures::future::LocalBoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams};
use pki::JoinToken;
use serde_json::{Value, json};

use crate::admin::connect;

const NAMESPACE: &str = "kube-system";

pub fn run(command: TokenCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            TokenCommand::Create(options) => create(options).await,
            TokenCommand::Generate => {
                println!("{}", pki::random_secret()?);
                Ok(())
            }
            TokenCommand::List { admin, output } => list(&admin, output).await,
            TokenCommand::Delete { admin, tokens } => delete(&admin, &tokens).await,
            TokenCommand::Rotate { admin, data_dir } => rotate(&admin, &data_dir).await,
        }
    })
}

async fn secrets(admin: &AdminOptions) -> anyhow::Result<Api<Secret>> {
    Ok(Api::namespaced(connect(admin).await?, NAMESPACE))
}

/// The CA whose hash is in tokens. During `rotate-ca`, a kubeconfig has others after it.
fn signing_authority(admin: &AdminOptions) -> anyhow::Result<String> {
    let trusted = pki::tls::certs_from_pem(client::authority(&admin.kubeconfig)?.as_bytes())?;
    Ok(trusted.first().map(|signer| pki::to_pem("CERTIFICATE", signer)).unwrap_or_default())
}

async fn create(options: TokenCreate) -> anyhow::Result<()> {
    let api = secrets(&options.admin).await?;
    let ca_pem = signing_authority(&options.admin)?;
    let (id, secret) = pki::random_bootstrap()?;
    let text = |text: &str| ByteString(text.as_bytes().to_vec());
    let mut data: BTreeMap<_, _> = [
        ("token-id".to_owned(), text(&id)),
        ("token-secret".to_owned(), text(&secret)),
        ("usage-bootstrap-authentication".to_owned(), text("true")),
        ("auth-extra-groups".to_owned(), text(auth::bootstrap::joining::NODE_TOKENS)),
    ]
    .into_iter()
    .collect();
    if options.ttl > 0 {
        let end = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(i64::try_from(options.ttl)?);
        data.insert("expiration".to_owned(), text(&apimachinery::time::format(end)));
    }
    if !options.description.is_empty() {
        data.insert("description".to_owned(), text(&options.description));
    }
    let name = format!("{}{id}", bootstrap_token::SECRET_PREFIX);
    let secret_object = Secret {
        metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
        type_: Some(bootstrap_token::SECRET_TYPE.to_owned()),
        data: Some(data),
        ..Secret::default()
    };
    api.create(&PostParams::default(), &secret_object).await?;
    let ca_hash = Some(pki::fingerprint(ca_pem.as_bytes()));
    println!("{}", JoinToken { ca_hash, user: String::new(), secret: format!("{id}.{secret}") });
    Ok(())
}

async fn list(admin: &AdminOptions, output: StoreOutputFormat) -> anyhow::Result<()> {
    let only = ListParams::default().fields(&format!("type={}", bootstrap_token::SECRET_TYPE));
    let found = secrets(admin).await?.list(&only).await?;
    if output == StoreOutputFormat::Json {
        let entry = |secret: Secret| {
            let [id, expires, description] =
                ["token-id", "expiration", "description"].map(|name| field_of(&secret, name));
            json!({ "id": id, "expires": expires, "description": description })
        };
        println!("{:#}", found.into_iter().map(entry).collect::<Value>());
        return Ok(());
    }

    println!("{:<8} {:<10} {:<22} DESCRIPTION", "ID", "TTL", "EXPIRES");
    for secret in found {
        println!("{}", row(&secret, jiff::Timestamp::now()));
    }
    Ok(())
}

fn field_of(secret: &Secret, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(name)?.0).into_owned())
}

fn row(secret: &Secret, now: jiff::Timestamp) -> String {
    let field = |name: &str| field_of(secret, name).unwrap_or_default();
    let expires = field("expiration");
    let left = apimachinery::time::parse(&expires).map(|end| end.duration_since(now).as_secs());
    let ttl = match left {
        Some(seconds) if seconds > 0 => apimachinery::duration::human_duration(seconds),
        Some(_) => "<expired>".to_owned(),
        None => "<forever>".to_owned(),
    };
    let expires = if expires.is_empty() { "<never>".to_owned() } else { expires };
    format!("{:<8} {ttl:<10} {expires:<22} {}", field("token-id"), field("description"))
}

async fn delete(admin: &AdminOptions, tokens: &[String]) -> anyhow::Result<()> {
    let api = secrets(admin).await?;
    for token in tokens {
        let id = id_of(token).ok_or_else(|| anyhow!("invalid token id {token:?}: it must have six characters"))?;
        match api.delete(&format!("{}{id}", bootstrap_token::SECRET_PREFIX), &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => bail!("there is no token {id:?}"),
            outcome => drop(outcome?),
        }
        println!("token {id:?} deleted");
    }
    Ok(())
}

/// Returns the id of a token that is given as an id, as `id.secret`, or in full.
fn id_of(text: &str) -> Option<String> {
    let token = JoinToken::parse(text).ok()?.secret;
    let id = token.split('.').next().unwrap_or("").to_owned();
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    (id.len() == 6 && id.bytes().all(plain)).then_some(id)
}

async fn rotate(admin: &AdminOptions, data_dir: &Path) -> anyhow::Result<()> {
    let file = data_dir.join("server/token");
    if !file.exists() {
        bail!("{} does not exist: run this on a server, as root, with its --data-dir", file.display());
    }
    let api = secrets(admin).await?;
    let ca_pem = signing_authority(admin)?;
    let secret = pki::random_secret()?;
    let mut known = api.get(join_token::SECRET).await?;
    let data = known.data.get_or_insert_default();
    // Without a token of their own, agents join with the server's.
    let shared = data.get(join_token::AGENT).is_none();
    former_tokens::replace(data, &secret);
    // The Secret is written first: an old token in the file is better than one that the cluster does not know.
    api.replace(join_token::SECRET, &PostParams::default(), &known).await?;
    let token = pki::join_token(&file, "server", &ca_pem, Some(&secret))?;
    println!("{token}");
    eprintln!(
        "{} can no longer join with the old token; those that have joined are not affected.",
        if shared { "Servers and agents" } else { "Servers" }
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_id_is_found_in_any_form() {
        let full = format!("K10{}::abcdef.0123456789abcdef", "a".repeat(64));
        for text in ["abcdef", "abcdef.0123456789abcdef", &full] {
            assert_eq!(id_of(text).as_deref(), Some("abcdef"), "{text}");
        }
        for text in ["", "abcde", "ABCDEF", "abcdefg"] {
            assert_eq!(id_of(text), None, "{text}");
        }
    }

    #[test]
    fn rows_show_the_remaining_time() {
        let row = |expiration: &str| {
            let text = |text: &str| json!(ByteString(text.as_bytes().to_vec()));
            let data =
                json!({ "token-id": text("abcdef"), "expiration": text(expiration), "description": text("lab") });
            let secret: Secret = serde_json::from_value(json!({ "metadata": {}, "data": data })).expect("a Secret");
            let row = row(&secret, "2026-01-01T00:00:00Z".parse().expect("a time"));
            row.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(row("2026-01-01T03:00:00Z"), "abcdef 3h 2026-01-01T03:00:00Z lab");
        assert_eq!(row("2025-12-31T00:00:00Z"), "abcdef <expired> 2025-12-31T00:00:00Z lab");
        assert_eq!(row(""), "abcdef <forever> <never> lab");
    }
}
