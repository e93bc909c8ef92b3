//! Pod certificates from the node, with the test as the signer.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::jiff::Timestamp;
use pki::inspect::{CertificateFacts, certificate_facts, pem_blocks, request_facts};
use pki::{CertificateAuthority, Sans};
use serde_json::{Value, json};

use crate::Cluster;
use crate::case::Case;
use crate::extension::Extension;
use crate::kinds::{CONFIG_MAP, POD, POD_CERTIFICATE_REQUEST, TRUST_BUNDLE};
use crate::must::must_refuse;
use crate::samples::{EXTENSION, condition};

tests!(pod_certificates:
    a_day_by_default, as_long_as_asked, too_long_a_life, too_short_a_life, annotations_for_the_signer, mutual_tls,
);

const HOUR: i64 = 3600;
/// The annotation with a pod's request to the signer.
const PATH: &str = "conformance.example.com/path";

fn signer(cluster: &Cluster) -> String {
    format!("conformance.example.com/{}", cluster.unique)
}

/// Returns a volume with a certificate; `more` contains further fields of the source.
fn volume(cluster: &Cluster, more: Value) -> Value {
    let mut certificate = more;
    certificate["signerName"] = json!(signer(cluster));
    certificate["keyType"] = json!("ECDSAP256");
    json!({"projected": {"sources": [{"podCertificate": certificate}]}})
}

/// Signs the nodes' requests in the test's namespace while `work` runs.
async fn signed<T>(
    cluster: &Cluster,
    authority: &CertificateAuthority,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut requests = cluster.of(POD_CERTIFICATE_REQUEST).watch_from_now("").await?;
    let sign = async {
        loop {
            let event = requests.next().await?;
            if event.kind == "ADDED" {
                let status = json!({"status": issue(authority, &event.object)?});
                cluster.of(POD_CERTIFICATE_REQUEST).sub("status").patch(event.name(), &status).await?;
            }
        }
    };
    tokio::select! {
        outcome = work => outcome,
        Err::<(), anyhow::Error>(error) = sign => Err(error).context("the signer"),
    }
}

/// Returns a request's status with a certificate for the pod's host name and the requested path.
fn issue(authority: &CertificateAuthority, request: &Value) -> anyhow::Result<Value> {
    let spec = &request["spec"];
    let stub = STANDARD.decode(spec["stubPKCS10Request"].as_str().unwrap_or_default())?;
    let key = request_facts(&stub).map_err(|fault| anyhow::anyhow!("the request is bad: {fault:?}"))?.public_key;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let host = format!("{}.{}.svc", text(&spec["podName"]), text(&request["metadata"]["namespace"]));
    let uri = format!("spiffe://cluster.local{}", text(&spec["unverifiedUserAnnotations"][PATH]));
    let life = Duration::from_secs(spec["maxExpirationSeconds"].as_u64().context("a request has a longest life")?);
    let sans = Sans { hostnames: vec![host], ips: Vec::new() };
    let leaf = authority.issue_workload(&key, &sans, &[&uri], life)?;
    let facts = certificate_facts(&leaf).context("a certificate")?;
    let time = |second: i64| Timestamp::from_second(second).map(|time| time.to_string());
    Ok(json!({
        "conditions": [condition("Issued")],
        "certificateChain": format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(&leaf)),
        "notBefore": time(facts.not_before)?, "notAfter": time(facts.not_after)?,
        "beginRefreshAt": time(facts.not_after - HOUR / 2)?,
    }))
}

/// Returns the certificate in the pod's volume.
async fn shown(cluster: &Cluster, mut source: Value) -> anyhow::Result<CertificateFacts> {
    source["credentialBundlePath"] = json!("credentials.pem");
    let case = Case::new("one").mounts("/volume", volume(cluster, source)).shows("cat /volume/credentials.pem");
    let texts = signed(cluster, &CertificateAuthority::generate("pods")?, case.texts(cluster)).await?;
    let blocks = texts.first().map(|text| pem_blocks(text)).unwrap_or_default();
    let [key, certificate] = blocks.as_slice() else { anyhow::bail!("a key and a certificate, not {texts:?}") };
    ensure!(key.label == "PRIVATE KEY", "the key MUST come first, not {:?}", key.label);
    certificate_facts(&certificate.der).context("a certificate")
}

async fn a_day_by_default(cluster: &Cluster) -> anyhow::Result<()> {
    let certificate = shown(cluster, json!({})).await?;
    let life = certificate.not_after - certificate.not_before;
    ensure!(life == 24 * HOUR, "the certificate MUST live for a day, not {life} s");
    Ok(())
}

async fn as_long_as_asked(cluster: &Cluster) -> anyhow::Result<()> {
    let certificate = shown(cluster, json!({"maxExpirationSeconds": HOUR})).await?;
    let life = certificate.not_after - certificate.not_before;
    ensure!(life == HOUR, "the certificate MUST live for an hour, not {life} s");
    Ok(())
}

async fn annotations_for_the_signer(cluster: &Cluster) -> anyhow::Result<()> {
    let certificate = shown(cluster, json!({"userAnnotations": {PATH: "/custom-workload"}})).await?;
    ensure!(
        certificate.uris == ["spiffe://cluster.local/custom-workload"],
        "the signer MUST see the pod's annotations, but wrote {:?}",
        certificate.uris
    );
    Ok(())
}

async fn refused(cluster: &Cluster, life: i64, why: &str) -> anyhow::Result<()> {
    let source = json!({"credentialBundlePath": "credentials.pem", "maxExpirationSeconds": life});
    let pod = Case::new("one").mounts("/volume", volume(cluster, source)).object();
    let status = must_refuse(cluster.of(POD).create(&pod).await, 422, "a life that nobody may have")?;
    ensure!(status.message.contains(why), "{:?} MUST say {why:?}", status.message);
    Ok(())
}

async fn too_long_a_life(cluster: &Cluster) -> anyhow::Result<()> {
    refused(cluster, 91 * 24 * HOUR + 1, "if provided, maxExpirationSeconds must be <= 7862400").await
}

async fn too_short_a_life(cluster: &Cluster) -> anyhow::Result<()> {
    refused(cluster, HOUR - 1, "if provided, maxExpirationSeconds must be >= 3600").await
}

/// Client and server get certificates from their nodes and trust each other through the signer's bundle.
async fn mutual_tls(cluster: &Cluster) -> anyhow::Result<()> {
    let authority = CertificateAuthority::generate("pods")?;
    let bundle = json!({
        "metadata": {"name": format!("{}:bundle", signer(cluster).replace('/', ":")), "labels": cluster.labels()},
        "spec": {"signerName": signer(cluster), "trustBundle": authority.cert_pem()},
    });
    cluster.of(TRUST_BUNDLE).create(&bundle).await?;
    signed(cluster, &authority, async {
        serve(cluster).await?;
        let ask = format!(
            "/extension get --authority /volume/authority.pem --header 'X-Remote-User: client' {{}} \
             https://extension.{}.svc/apis/wardle.example.com",
            cluster.unique
        );
        let credentials = volume(cluster, json!({"credentialBundlePath": "credentials.pem"}));
        Case::new("client")
            .image(EXTENSION)
            .mounts("/volume", trusted(cluster, "authority.pem"))
            .mounts("/identity", credentials)
            .asks(
                format!("{} | grep -o APIGroup", ask.replace("{}", "--credentials /identity/credentials.pem")),
                "APIGroup",
            )
            .asks(format!("{} | grep -o 'no certificate'", ask.replace("{}", "2>&1")), "no certificate")
            .run(cluster)
            .await
    })
    .await
}

/// Returns a volume with the signer's CA certificates.
fn trusted(cluster: &Cluster, path: &str) -> Value {
    let source = json!({"signerName": signer(cluster), "labelSelector": {}, "path": path});
    json!({"projected": {"sources": [{"clusterTrustBundle": source}]}})
}

/// Returns a pod that serves only clients with a certificate of the signer.
async fn serve(cluster: &Cluster) -> anyhow::Result<()> {
    let settings =
        json!({"requestheader-allowed-names": "[]", "requestheader-username-headers": "[\"X-Remote-User\"]"});
    cluster.of(CONFIG_MAP).create(&json!({"metadata": {"name": "clients"}, "data": settings})).await?;
    let mut clients = trusted(cluster, "requestheader-client-ca-file");
    crate::samples::push(&mut clients["projected"]["sources"], json!({"configMap": {"name": "clients"}}));
    clients["name"] = json!("clients");
    let mut identity = volume(cluster, json!({"keyPath": "tls.key", "certificateChainPath": "tls.crt"}));
    identity["name"] = json!("identity");
    let environment = json!([{"name": "CERTS", "value": "/identity"}, {"name": "FRONT_PROXY", "value": "/clients"}]);
    let mounts = json!([{"name": "clients", "mountPath": "/clients"}, {"name": "identity", "mountPath": "/identity"}]);
    Extension::start_with(cluster, environment, json!([clients, identity]), mounts).await.map(drop)
}
