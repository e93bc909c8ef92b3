//! Tokens and documents that prove a pod's identity.

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::try_join_all;
use ring::signature::{ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Value, json};

use super::identity::authenticated;
use crate::Cluster;
use crate::case::{Case, READABLE};
use crate::kinds::{CONFIG_MAP, SERVICE_ACCOUNT};
use crate::must::must;
use crate::samples::EXTENSION;

tests!(pod_identity: api_token, automount, projected_token, issuer_discovery);

/// The directory with a pod's credentials for the API server.
const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

async fn api_token(cluster: &Cluster) -> anyhow::Result<()> {
    let case = Case::new("one").set("spec", "automountServiceAccountToken", json!(true));
    let case = case.shows(format!("cat {DIRECTORY}/token")).beside().shows(format!("cat {DIRECTORY}/ca.crt"));
    let texts = case.beside().shows(format!("cat {DIRECTORY}/namespace")).texts(cluster).await?;
    let [token, authority, namespace] = texts.as_slice() else { anyhow::bail!("three containers, not {texts:?}") };
    authenticated(cluster, token, "default", &[]).await?;
    let map = cluster.of(CONFIG_MAP).get("kube-root-ca.crt").await?;
    let expected = map["data"]["ca.crt"].as_str().unwrap_or_default().trim_end();
    ensure!(authority == expected, "the root CA MUST be that of the namespace: {authority}");
    ensure!(*namespace == cluster.unique, "the namespace MUST be the pod's own: {namespace:?}");
    Ok(())
}

/// The pod's setting takes precedence over the account's; by default there is a token.
async fn automount(cluster: &Cluster) -> anyhow::Result<()> {
    const CHOICES: [(&str, Option<bool>); 3] = [("default", None), ("mount", Some(true)), ("nomount", Some(false))];
    let accounts = CHOICES.map(|(name, choice)| {
        json!({"metadata": {"name": format!("account-{name}")}, "automountServiceAccountToken": choice})
    });
    try_join_all(accounts.iter().map(async |account| cluster.of(SERVICE_ACCOUNT).create(account).await)).await?;
    let pairs = CHOICES.iter().flat_map(|account| CHOICES.iter().map(move |pod| (account, pod)));
    let cases = pairs.map(|((account, of_account), (pod, of_pod))| {
        let expected = if of_pod.or(*of_account).unwrap_or(true) { "mounted" } else { "not mounted" };
        Case::new(&format!("{account}-{pod}"))
            .set("spec", "serviceAccountName", json!(format!("account-{account}")))
            .set("spec", "automountServiceAccountToken", json!(of_pod))
            .asks(format!("[ -e {DIRECTORY}/token ] && echo mounted || echo not mounted"), expected)
    });
    try_join_all(cases.map(async |case| case.run(cluster).await)).await.map(drop)
}

async fn projected_token(cluster: &Cluster) -> anyhow::Result<()> {
    const AUDIENCE: &str = "conformance.example.com";
    let source = json!({"path": "token", "expirationSeconds": 3600, "audience": AUDIENCE});
    let volume = json!({"projected": {"sources": [{"serviceAccountToken": source}]}});
    let look = "stat -L -c '%A %u:%g' /volume/token; cat /volume/token";
    let texts = Case::new("one").mounts("/volume", volume).shows(look).texts(cluster).await?;
    let (access, token) = texts.first().and_then(|text| text.split_once('\n')).context("a mode and a token")?;
    ensure!(access == READABLE, "the token MUST be readable: {access}");
    authenticated(cluster, token, "default", &[AUDIENCE]).await.map(drop)
}

/// A pod requests the issuer's documents from the API server, and its own token matches them.
async fn issuer_discovery(cluster: &Cluster) -> anyhow::Result<()> {
    let get = format!("/extension get --header \"Authorization: Bearer $(cat {DIRECTORY}/token)\"");
    let configuration = format!("{get} https://kubernetes.default.svc/.well-known/openid-configuration");
    let keys = format!("{get} $({configuration} | sed 's/.*\"jwks_uri\":\"\\([^\"]*\\)\".*/\\1/')");
    let case = Case::new("one").image(EXTENSION).set("spec", "automountServiceAccountToken", json!(true));
    let texts = case.shows(format!("cat {DIRECTORY}/token")).shows(configuration).shows(keys).texts(cluster).await?;
    let lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).collect();
    let [token, configuration, keys] = lines[..] else { anyhow::bail!("a token and two documents, not {lines:?}") };
    let configuration: Value = serde_json::from_str(configuration)?;
    let claims = verified(token, &serde_json::from_str(keys)?)?;
    must(claims["iss"] == configuration["issuer"], "the issuer MUST be the token's", &configuration)?;
    let subject = format!("system:serviceaccount:{}:default", cluster.unique);
    must(claims["sub"] == subject, "the token MUST be the account's", &claims)
}

/// Verifies a token with these keys (RFC 7517) and returns its claims.
fn verified(token: &str, keys: &Value) -> anyhow::Result<Value> {
    let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text).with_context(|| format!("base64: {text:?}"));
    let (signed, signature) = token.rsplit_once('.').context("a token has a signature")?;
    let (header, claims) = signed.split_once('.').context("a token has a header")?;
    let header: Value = serde_json::from_slice(&bytes(header)?)?;
    let key = keys["keys"].as_array().into_iter().flatten().find(|key| key["kid"] == header["kid"]);
    let key = key.with_context(|| format!("{keys} MUST have the key {}", header["kid"]))?;
    let part = |name: &str| bytes(key[name].as_str().unwrap_or_default());
    let signed = signed.as_bytes();
    let signature = bytes(signature)?;
    let outcome = if header["alg"] == "RS256" {
        RsaPublicKeyComponents { n: part("n")?, e: part("e")? }.verify(&RSA_PKCS1_2048_8192_SHA256, signed, &signature)
    } else {
        let point = [vec![4], part("x")?, part("y")?].concat();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(signed, &signature)
    };
    ensure!(outcome.is_ok(), "the key {key} MUST have signed the token");
    Ok(serde_json::from_slice(&bytes(claims)?)?)
}
