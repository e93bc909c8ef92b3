//! Collects the certificates of ClusterTrustBundles in one file.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;

use super::{SetUpContext, VolumeError};

/// The selected certificates, without duplicates.
pub async fn collect(
    context: &SetUpContext<'_>,
    source: &ClusterTrustBundleProjection,
) -> Result<Vec<u8>, VolumeError> {
    choose(&context.objects.trust_bundles().await?, source)
}

fn choose(all: &[Arc<ClusterTrustBundle>], source: &ClusterTrustBundleProjection) -> Result<Vec<u8>, VolumeError> {
    let refused = |why: String| VolumeError::Refused(why);
    let (chosen, missing): (Vec<_>, String) = if let Some(name) = &source.name {
        let named = all.iter().filter(|bundle| bundle.metadata.name.as_ref() == Some(name));
        (named.collect(), format!("clustertrustbundle.certificates.k8s.io {name:?} not found"))
    } else {
        let selector = source.label_selector.as_ref().map(serde_json::to_value).transpose();
        let selector = selector.map_err(|error| refused(error.to_string()))?;
        let selector = LabelSelector::from_value(selector.as_ref()).map_err(|error| refused(error.to_string()))?;
        let fits = |bundle: &&Arc<ClusterTrustBundle>| {
            let labels = bundle.metadata.labels.as_ref();
            let of_signer = bundle.spec.signer_name.as_deref().unwrap_or_default();
            of_signer == source.signer_name.as_deref().unwrap_or_default()
                && selector.matches(&|key| labels.and_then(|labels| labels.get(key)).map(String::as_str))
        };
        let why = "combination of signerName and labelSelector matched zero ClusterTrustBundles";
        (all.iter().filter(fits).collect(), why.to_owned())
    };
    if chosen.is_empty() && !source.optional.unwrap_or(false) {
        return Err(refused(missing));
    }
    Ok(join(chosen.iter().map(|bundle| bundle.spec.trust_bundle.as_str())))
}

fn join<'a>(bundles: impl Iterator<Item = &'a str>) -> Vec<u8> {
    let blocks = bundles.flat_map(pki::inspect::pem_blocks);
    let certificates: BTreeSet<Vec<u8>> = blocks.map(|block| block.der).collect();
    certificates.iter().flat_map(|certificate| pki::to_pem("CERTIFICATE", certificate).into_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn bundle(name: &str, signer: &str, label: &str, certificates: &[&str]) -> Arc<ClusterTrustBundle> {
        let pem: String = certificates
            .iter()
            .map(|text| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"))
            .collect();
        let object = json!({"metadata": {"name": name, "labels": {"l": label}}, "spec": {"signerName": signer, "trustBundle": pem}});
        Arc::new(serde_json::from_value(object).expect("a bundle"))
    }

    #[test]
    fn bundles_are_chosen_by_name_or_by_signer_and_labels() {
        let all = [
            bundle("plain", "", "a", &["AAAA"]),
            bundle("one", "x/y", "a", &["AAAA", "BBBB"]),
            bundle("two", "x/y", "b", &["BBBB", "CCCC"]),
        ];
        let count = |source: Value| {
            let source = serde_json::from_value(source).expect("a source");
            let text = choose(&all, &source).map_err(|error| error.to_string())?;
            Ok::<_, String>(String::from_utf8(text).expect("text").matches("BEGIN").count())
        };
        assert_eq!(count(json!({"path": "p", "name": "plain"})), Ok(1));
        assert_eq!(count(json!({"path": "p", "signerName": "x/y", "labelSelector": {}})), Ok(3));
        assert_eq!(
            count(json!({"path": "p", "signerName": "x/y", "labelSelector": {"matchLabels": {"l": "b"}}})),
            Ok(2)
        );
        assert_eq!(count(json!({"path": "p", "signerName": "z/z", "labelSelector": {}, "optional": true})), Ok(0));
        let nothing = "combination of signerName and labelSelector matched zero ClusterTrustBundles";
        assert_eq!(count(json!({"path": "p", "signerName": "x/y"})), Err(nothing.to_owned()));
        assert_eq!(
            count(json!({"path": "p", "name": "none"})),
            Err("clustertrustbundle.certificates.k8s.io \"none\" not found".to_owned())
        );
    }
}
