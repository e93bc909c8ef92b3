//! Collects the files of volumes whose content comes from the API.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ConfigMap, KeyToPath, Pod, PodCertificateProjection, ProjectedVolumeSource, Secret, Volume, VolumeProjection,
};
use kubelet_base::pod::PodExt as _;

use super::atomic_writer::ProjectedFile;
use super::certificates::{CertificateBundle, ProjectedSource};
use super::{Files, SetUpContext, VolumeError, downward, trust};

const MODE_DEFAULT: i32 = 0o644;

/// The files of a volume, and when they must be renewed.
#[derive(Debug, Default)]
pub struct VolumePayload {
    pub files: Files,
    pub renew_at: Option<Timestamp>,
}

pub fn mode(mode: i32) -> u32 {
    u32::try_from(mode).unwrap_or(0) & 0o777
}

pub async fn collect(context: &SetUpContext<'_>, volume: &Volume) -> Result<VolumePayload, VolumeError> {
    let namespace = context.pod.namespace();
    let mut payload = VolumePayload::default();
    if let Some(source) = &volume.config_map {
        let optional = source.optional.unwrap_or(false);
        let map = context.objects.config_map(namespace, &source.name, optional).await?;
        let entries = map.map(|m| config_map_entries(&m)).unwrap_or_default();
        let default_mode = source.default_mode.unwrap_or(MODE_DEFAULT);
        select(context, &entries, source.items.as_deref(), optional, default_mode, &mut payload.files)?;
    } else if let Some(source) = &volume.secret {
        let optional = source.optional.unwrap_or(false);
        let name = source.secret_name.as_deref().unwrap_or_default();
        let secret = context.objects.secret(namespace, name, optional).await?;
        let entries = secret.map(|s| secret_entries(&s)).unwrap_or_default();
        let default_mode = source.default_mode.unwrap_or(MODE_DEFAULT);
        select(context, &entries, source.items.as_deref(), optional, default_mode, &mut payload.files)?;
    } else if let Some(source) = &volume.downward_api {
        let default_mode = source.default_mode.unwrap_or(MODE_DEFAULT);
        downward::collect(context, source.items.as_deref().unwrap_or_default(), default_mode, &mut payload.files)?;
    } else if let Some(source) = &volume.projected {
        projected(context, &volume.name, source, &mut payload).await?;
    }
    Ok(payload)
}

async fn projected(
    context: &SetUpContext<'_>,
    volume: &str,
    source: &ProjectedVolumeSource,
    payload: &mut VolumePayload,
) -> Result<(), VolumeError> {
    let default_mode = source.default_mode.unwrap_or(MODE_DEFAULT);
    for (source, part) in source.sources.iter().flatten().enumerate() {
        project(context, part, default_mode, payload).await?;
        if let Some(certificate) = &part.pod_certificate {
            let place = ProjectedSource { volume, source };
            let (bundle, again) = context.plugins.certificates.get(context, place, certificate).await?;
            payload.files.extend(certificate_files(context.pod, certificate, &bundle, default_mode));
            payload.renew_at = [payload.renew_at, Some(again)].into_iter().flatten().min();
        }
    }
    Ok(())
}

/// The key, the certificate chain, and both in one file, at the requested paths.
fn certificate_files(
    pod: &Pod,
    source: &PodCertificateProjection,
    bundle: &CertificateBundle,
    default_mode: i32,
) -> Files {
    let key = &bundle.key;
    let chain = &bundle.chain;
    let wanted = [
        (&source.credential_bundle_path, format!("{key}{chain}")),
        (&source.key_path, key.clone()),
        (&source.certificate_chain_path, chain.clone()),
    ];
    let wanted =
        wanted.into_iter().filter_map(|(path, text)| Some((path.clone().filter(|path| !path.is_empty())?, text)));
    wanted.map(|(path, text)| (path, private_file(pod, text.into_bytes(), default_mode, source.user))).collect()
}

async fn project(
    context: &SetUpContext<'_>,
    part: &VolumeProjection,
    default_mode: i32,
    payload: &mut VolumePayload,
) -> Result<(), VolumeError> {
    let namespace = context.pod.namespace();
    if let Some(source) = &part.config_map {
        let optional = source.optional.unwrap_or(false);
        let map = context.objects.config_map(namespace, &source.name, optional).await?;
        let entries = map.map(|m| config_map_entries(&m)).unwrap_or_default();
        select(context, &entries, source.items.as_deref(), optional, default_mode, &mut payload.files)?;
    }
    if let Some(source) = &part.secret {
        let optional = source.optional.unwrap_or(false);
        let secret = context.objects.secret(namespace, &source.name, optional).await?;
        let entries = secret.map(|s| secret_entries(&s)).unwrap_or_default();
        select(context, &entries, source.items.as_deref(), optional, default_mode, &mut payload.files)?;
    }
    if let Some(source) = &part.downward_api {
        downward::collect(context, source.items.as_deref().unwrap_or_default(), default_mode, &mut payload.files)?;
    }
    if let Some(source) = &part.cluster_trust_bundle {
        let content = trust::collect(context, source).await?;
        context.budget.charge(content.len())?;
        payload.files.insert(source.path.clone(), private_file(context.pod, content, default_mode, source.user));
    }
    if let Some(source) = &part.service_account_token {
        let token = context.tokens.get(context.pod, source, context.given).await.map_err(VolumeError::Token)?;
        let file = private_file(context.pod, token.token.into_bytes(), default_mode, source.user);
        payload.files.insert(source.path.clone(), file);
        payload.renew_at = [payload.renew_at, Some(token.renew_at)].into_iter().flatten().min();
    }
    Ok(())
}

/// A file with credentials. If all containers run as the same user, that user owns it. In that case, and if the pod has
/// an fsGroup, nobody else can read it.
fn private_file(pod: &Pod, content: Vec<u8>, default_mode: i32, user: Option<i64>) -> ProjectedFile {
    let shared = pod.pod_spec().security_context.as_ref().is_some_and(|s| s.fs_group.is_some());
    let user = user.and_then(|user| u32::try_from(user).ok()).or_else(|| single_user(pod));
    let mode = if shared || user.is_some() { 0o600 } else { mode(default_mode) };
    ProjectedFile { content, mode, user }
}

/// The user of all containers, if it is the same for all and does not depend on the image.
fn single_user(pod: &Pod) -> Option<u32> {
    let mut users = pod.all_containers().map(|c| kubelet_base::pod::run_as_user(pod, c));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok()).flatten()
}

fn config_map_entries(map: &ConfigMap) -> BTreeMap<String, Vec<u8>> {
    let text = map.data.iter().flatten().map(|(k, v)| (k.clone(), v.clone().into_bytes()));
    let binary = map.binary_data.iter().flatten().map(|(k, v)| (k.clone(), v.0.clone()));
    text.chain(binary).collect()
}

fn secret_entries(secret: &Secret) -> BTreeMap<String, Vec<u8>> {
    secret.data.iter().flatten().map(|(k, v)| (k.clone(), v.0.clone())).collect()
}

/// Selects all entries, or those in `items` under the paths given there.
fn select(
    context: &SetUpContext<'_>,
    entries: &BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    optional: bool,
    default_mode: i32,
    files: &mut Files,
) -> Result<(), VolumeError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        for (key, content) in entries {
            context.budget.charge(content.len())?;
            files.insert(key.clone(), ProjectedFile { content: content.clone(), mode: mode(default_mode), user: None });
        }
        return Ok(());
    };
    for item in items {
        let Some(content) = entries.get(&item.key) else {
            if optional {
                continue;
            }
            return Err(VolumeError::MissingKey(item.key.clone()));
        };
        context.budget.charge(content.len())?;
        let user = item.user.and_then(|u| u32::try_from(u).ok());
        let file = ProjectedFile { content: content.clone(), mode: mode(item.mode.unwrap_or(default_mode)), user };
        files.insert(item.path.clone(), file);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_certificate_is_written_where_it_is_wanted() {
        let bundle = CertificateBundle { key: "K".into(), chain: "C".into(), ..CertificateBundle::default() };
        let source =
            json!({"signerName": "x/y", "keyType": "ED25519", "credentialBundlePath": "all", "keyPath": "key"});
        let source = serde_json::from_value(source).expect("a source");
        let pod = serde_json::from_value(json!({"spec": {"containers": []}})).expect("a pod");
        let files = certificate_files(&pod, &source, &bundle, MODE_DEFAULT);
        let found: Vec<_> = files.iter().map(|(path, file)| (path.as_str(), file.content.as_slice())).collect();
        assert_eq!(found, [("all", &b"KC"[..]), ("key", b"K")]);
    }

    #[test]
    fn a_token_belongs_to_the_one_user_of_its_pod() {
        let cases = [
            (json!({}), json!({}), None, 0o644),
            (json!({"fsGroup": 5}), json!({}), None, 0o600),
            (json!({"runAsUser": 7}), json!({}), Some(7), 0o600),
            (json!({"runAsUser": 7, "fsGroup": 5}), json!({}), Some(7), 0o600),
            (json!({"runAsUser": 7, "fsGroup": 5}), json!({"runAsUser": 8}), None, 0o600),
        ];
        for (pod, container, user, mode) in cases {
            let spec = json!({"securityContext": pod, "containers": [{"name": "a"}, {"name": "b", "securityContext": container}]});
            let parsed = serde_json::from_value(json!({ "spec": spec })).expect("a pod");
            let file = private_file(&parsed, b"t".to_vec(), MODE_DEFAULT, None);
            assert_eq!((file.user, file.mode), (user, mode), "{spec}");
        }
    }
}
