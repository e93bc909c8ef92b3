//! ClusterTrustBundles as files, selected by name, or by signer and labels.

use futures::future::try_join_all;
use pki::CertificateAuthority;
use serde_json::{Value, json};

use crate::Cluster;
use crate::case::{Case, READABLE};
use crate::kinds::TRUST_BUNDLE;

const FILE: &str = "/volume/trust-anchors.pem";
/// Upstream's message for a pod whose bundles do not exist.
const NO_MATCH: &str = "combination of signerName and labelSelector matched zero ClusterTrustBundles";
/// Number of bundles in the test with many bundles.
const MANY: usize = 150;

cases! { trust_bundles(cluster):
    by_name: by_name(&Bundles::make(cluster).await?);
    of_a_signer: of_a_signer(&Bundles::make(cluster).await?, json!({}), &["first", "second", "dead"]);
    of_a_signer_with_labels: of_a_signer(&Bundles::make(cluster).await?, alive("true"), &["first", "second"]);
    optional_without_a_selector: of_a_signer(&Bundles::make(cluster).await?, Value::Null, &[]);
    optional_without_a_match: of_a_signer(&Bundles::make(cluster).await?, alive("perhaps"), &[]);
    required_without_a_match: required(Bundles::make(cluster).await?.source(alive("perhaps")), NO_MATCH);
    required_by_name: required(json!({"name": "does-not-exist"}), "\"does-not-exist\" not found");
    in_several_volumes: in_several_volumes(&Bundles::make(cluster).await?);
    many: many(cluster).await?;
}

fn alive(value: &str) -> Value {
    json!({"matchLabels": {"alive": value}})
}

fn volume(mut source: Value, path: &str) -> Value {
    source["path"] = json!(path);
    json!({"projected": {"sources": [{"clusterTrustBundle": source}]}})
}

/// Creates a bundle with a new CA and returns its certificate. The signer's name is the prefix of the bundle's name.
async fn make(cluster: &Cluster, signer: Option<&str>, name: &str, labels: Value) -> anyhow::Result<String> {
    let certificate = CertificateAuthority::generate(name)?.cert_pem();
    let mut labels = labels;
    labels["conformance"] = json!(cluster.unique);
    let spec = json!({"signerName": signer, "trustBundle": certificate});
    let bundle = json!({"metadata": {"name": full_name(cluster, signer, name), "labels": labels}, "spec": spec});
    cluster.of(TRUST_BUNDLE).create(&bundle).await?;
    Ok(certificate)
}

fn full_name(cluster: &Cluster, signer: Option<&str>, name: &str) -> String {
    match signer {
        Some(signer) => format!("{}:{name}", signer.replace('/', ":")),
        None => format!("{}-{name}", cluster.unique),
    }
}

/// Bundles of the test's signer, next to unrelated ones.
struct Bundles {
    signer: String,
    unsigned: String,
    /// Certificates by bundle name.
    made: Vec<(&'static str, String)>,
}

impl Bundles {
    async fn make(cluster: &Cluster) -> anyhow::Result<Self> {
        let signer = format!("conformance.example.com/{}", cluster.unique);
        let other = format!("{signer}-other");
        let mut made = Vec::new();
        for (name, signer, alive) in [
            ("first", Some(signer.as_str()), "true"),
            ("second", Some(&signer), "true"),
            ("dead", Some(&signer), "false"),
            ("stranger", Some(&other), "true"),
            ("unsigned", None, "true"),
        ] {
            made.push((name, make(cluster, signer, name, json!({"alive": alive})).await?));
        }
        Ok(Self { signer, unsigned: full_name(cluster, None, "unsigned"), made })
    }

    fn source(&self, selector: Value) -> Value {
        json!({"signerName": self.signer, "labelSelector": selector})
    }

    fn certificate(&self, name: &str) -> &str {
        self.made.iter().find(|(made, _)| *made == name).map_or("", |(_, certificate)| certificate)
    }

    fn certificates(&self, names: &[&str]) -> String {
        sorted(names.iter().map(|name| self.certificate(name)))
    }
}

/// Sorts all lines, because the node chooses the order of the certificates.
fn sorted<'a>(certificates: impl Iterator<Item = &'a str>) -> String {
    let mut lines: Vec<&str> = certificates.flat_map(str::lines).collect();
    lines.sort_unstable();
    lines.join("\n")
}

fn by_name(bundles: &Bundles) -> Case {
    let unknown = json!({"name": "does-not-exist", "optional": true});
    Case::new("one")
        .mounts("/volume", volume(json!({"name": bundles.unsigned}), "trust-anchors.pem"))
        .reads(FILE, READABLE, bundles.certificate("unsigned"))
        .mounts("/unknown", volume(unknown, "trust-anchors.pem"))
        .reads("/unknown/trust-anchors.pem", READABLE, "")
}

/// Returns the content for a selector. An empty result must be allowed explicitly.
fn of_a_signer(bundles: &Bundles, selector: Value, found: &[&str]) -> Case {
    let mut source = bundles.source(selector);
    source["optional"] = json!(found.is_empty());
    Case::new("one")
        .mounts("/volume", volume(source, "trust-anchors.pem"))
        .asks(format!("stat -L -c '%A %u:%g' {FILE}"), READABLE)
        .asks(format!("sort {FILE}"), bundles.certificates(found))
}

fn required(mut source: Value, why: &str) -> Case {
    source["optional"] = json!(false);
    Case::new("one").mounts("/volume", volume(source, "trust-anchors.pem")).is_held_up(why)
}

fn in_several_volumes(bundles: &Bundles) -> Case {
    Case::new("one")
        .mounts("/volume", volume(json!({"name": bundles.unsigned}), "trust-anchors.pem"))
        .reads(FILE, READABLE, bundles.certificate("unsigned"))
        .beside()
        .mounts("/volume", volume(bundles.source(alive("false")), "trust-anchors.pem"))
        .reads(FILE, READABLE, bundles.certificate("dead"))
}

/// As files of one volume, in separate volumes, and combined in one file.
async fn many(cluster: &Cluster) -> anyhow::Result<Case> {
    let signer = format!("conformance.example.com/{}", cluster.unique);
    let names: Vec<String> = (0..MANY).map(|i| format!("root-{i}")).collect();
    let made = names.iter().map(async |name| make(cluster, Some(&signer), name, json!({})).await);
    let certificates = sorted(try_join_all(made).await?.iter().map(String::as_str));
    let source = |name: &String| json!({"name": full_name(cluster, Some(&signer), name), "path": name});
    let sources: Vec<Value> = names.iter().map(|name| json!({"clusterTrustBundle": source(name)})).collect();
    let all = json!({"signerName": signer, "labelSelector": {}});
    let case = Case::new("one")
        .mounts("/volume", json!({"projected": {"sources": sources}}))
        .asks("cat /volume/* | sort", certificates.as_str())
        .beside()
        .mounts("/volume", volume(all, "trust-anchors.pem"))
        .asks(format!("sort {FILE}"), certificates.as_str())
        .beside();
    let each = |case: Case, name: &String| case.mounts(&format!("/volumes/{name}"), volume(source(name), "file"));
    Ok(names.iter().fold(case, each).asks("cat /volumes/*/file | sort", certificates.as_str()))
}
