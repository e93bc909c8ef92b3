//! The settings that `coracle backup setup` derives from its flags, the variables of AWS and the cluster's present settings.

use anyhow::{Context as _, bail, ensure};
use cluster_settings::{SettingValue, SettingsChange};
use offsite::{BucketAddress, BucketLookup, DiskAddress};

use crate::backups::SetupOptions;
use crate::cluster_wide::RULES;
use crate::recovery_file::{AUTHORITY, ENDPOINT, RecoverySettings, bucket_url, disk, endpoint};

pub const ACCESS_KEY: &str = "etcd-s3-access-key";
pub const SECRET_KEY: &str = "etcd-s3-secret-key";
pub const SESSION_TOKEN: &str = "etcd-s3-session-token";
pub const RECIPIENTS: &str = "snapshot-recipient";
const REGION: &str = "etcd-s3-region";
/// A recovery needs these besides the bucket.
const SWITCHES: [(&str, &str); 2] = [("volume-backups", "true"), ("disable-snapshots", "false")];
/// A disk keeps its present setting. The log would never let it rest, and a directory of FAT32 holds less than a day of it.
const LOG_ARCHIVE: (&str, &str) = ("log-archive", "true");

fn is_of_bucket(key: &str) -> bool {
    RULES.has(key, |rules| rules.is_of_bucket)
}

/// The settings of the bucket. `known` are those in use so far, whose keys go to no other server. It may lack the keys.
pub fn choose(
    options: &SetupOptions,
    known: &RecoverySettings,
    variable: &dyn Fn(&str) -> Option<String>,
) -> anyhow::Result<RecoverySettings> {
    let mut chosen = match &options.url {
        Some(url) => of_url(url, known, variable)?,
        None if bucket_url(known).is_some() => known.clone(),
        None => bail!(
            "give the bucket's URL, as in `coracle backup setup https://s3.example.com/BUCKET/FOLDER`, or a directory"
        ),
    };
    chosen.insert("etcd-s3".to_owned(), true.to_string());
    chosen.extend(options.region.clone().map(|region| (REGION.to_owned(), region)));

    let given = |key: &Option<String>| key.as_ref().map(|key| key.trim().to_owned()).filter(|key| !key.is_empty());
    if let Some(access_key) = given(&options.access_key) {
        let is_of_shell = variable("AWS_ACCESS_KEY_ID") == options.access_key;
        if chosen.insert(ACCESS_KEY.to_owned(), access_key.clone()) != Some(access_key) {
            chosen.retain(|key, _| key != SECRET_KEY && key != SESSION_TOKEN);
        }
        chosen.extend(variable("AWS_SESSION_TOKEN").filter(|_| is_of_shell).map(|it| (SESSION_TOKEN.to_owned(), it)));
    }
    chosen.extend(given(&options.secret_key).map(|key| (SECRET_KEY.to_owned(), key)));

    chosen.retain(|key, text| is_of_bucket(key) && !text.is_empty());
    for (key, text) in &chosen {
        ensure!(key == AUTHORITY || !text.contains(char::is_control), "the value for {key} has a control character");
    }
    Ok(chosen)
}

/// The settings of a directory that takes the place of the bucket.
pub fn of_disk(disk: &DiskAddress) -> RecoverySettings {
    [("etcd-s3".to_owned(), true.to_string()), (ENDPOINT.to_owned(), disk.to_string())].into()
}

fn of_url(
    url: &str,
    known: &RecoverySettings,
    variable: &dyn Fn(&str) -> Option<String>,
) -> anyhow::Result<RecoverySettings> {
    let mut address: BucketAddress = url.parse()?;
    // The status prints the present bucket as s3://, wherever it is.
    let is_present = address.endpoint.is_none() && known.get("etcd-s3-bucket") == Some(&address.bucket);
    if address.endpoint.is_none()
        && let Some(server) = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"))
    {
        let on_server = format!("{}/{}", server.trim_end_matches('/'), address.bucket);
        address = BucketAddress { folder: address.folder, ..on_server.parse().context("AWS_ENDPOINT_URL")? };
    }

    let host = address.endpoint.as_deref().unwrap_or(if is_present { endpoint(known) } else { offsite::AMAZON });
    let mut chosen = if host == endpoint(known) { known.clone() } else { RecoverySettings::new() };
    let region = address.region.or_else(|| match chosen.contains_key("etcd-s3-bucket") {
        true => None,
        false => variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")),
    });

    let values = [
        ("etcd-s3-insecure", address.endpoint.is_some().then(|| address.is_plain_http.to_string())),
        ("etcd-s3-endpoint", address.endpoint),
        ("etcd-s3-bucket", Some(address.bucket)),
        ("etcd-s3-folder", Some(address.folder)),
        ("etcd-s3-bucket-lookup-type", (address.lookup == BucketLookup::Dns).then(|| "dns".to_owned())),
        (REGION, region),
    ];
    chosen.extend(values.into_iter().filter_map(|(key, text)| Some((key.to_owned(), text?))));
    Ok(chosen)
}

/// It has only the keys that differ from the `present` ones, so that the others stay with the servers' files. The present
/// recipients stay.
pub fn change(present: &RecoverySettings, bucket: &RecoverySettings, recipient: &str) -> SettingsChange {
    let default = |key: &str| RULES.defaults.get(key).map(SettingValue::joined).unwrap_or_default();
    let text_in = |settings: &RecoverySettings, key: &str| settings.get(key).cloned().unwrap_or_else(|| default(key));
    let of_bucket = RULES.rules.keys().filter(|key| is_of_bucket(key)).map(|key| (key.as_str(), text_in(bucket, key)));
    let switches = SWITCHES.into_iter().chain(disk(bucket).is_none().then_some(LOG_ARCHIVE));

    let mut change = SettingsChange { values: Default::default() };
    for (key, text) in of_bucket.chain(switches.map(|(key, text)| (key, text.to_owned()))) {
        if text != text_in(present, key) {
            let value = (key != AUTHORITY || !text.is_empty()).then(|| SettingValue::new(vec![text]));
            change.values.insert(key.to_owned(), value);
        }
    }

    let mut all = recipients(present);
    if !all.iter().any(|known| known == recipient) {
        all.push(recipient.to_owned());
        change.values.insert(RECIPIENTS.to_owned(), Some(SettingValue::new(all)));
    }
    change
}

pub fn recipients(settings: &RecoverySettings) -> Vec<String> {
    settings.get(RECIPIENTS).into_iter().flat_map(|all| all.split(',')).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRESENT: &str = "etcd-s3=true etcd-s3-endpoint=nas.test etcd-s3-bucket=b etcd-s3-folder=f \
        etcd-s3-access-key=k etcd-s3-secret-key=s snapshot-recipient=old log-archive=true volume-backups=true";

    fn pairs(text: &str) -> RecoverySettings {
        text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, text)| (key.into(), text.into())).collect()
    }

    fn changed(url: Option<&str>, present: &str, variables: &str, recipient: &str) -> String {
        let options = SetupOptions { url: url.map(str::to_owned), ..SetupOptions::default() };
        let bucket = choose(&options, &pairs(present), &|name| pairs(variables).remove(name)).unwrap();
        let values = change(&pairs(present), &bucket, recipient).values.into_iter();
        let texts = values.map(|(key, value)| format!("{key}={}", value.unwrap().joined()));
        Vec::from_iter(texts).join(" ").replace("etcd-s3-", "")
    }

    #[test]
    fn the_first_run_turns_everything_on() {
        let variables = "AWS_ENDPOINT_URL=http://nas.test:9000/ AWS_REGION=garage";
        assert_eq!(
            changed(Some("s3://b/f"), "disable-snapshots=true", variables, "new"),
            "disable-snapshots=false etcd-s3=true bucket=b endpoint=nas.test:9000 folder=f insecure=true \
             region=garage log-archive=true snapshot-recipient=new volume-backups=true"
        );
    }

    #[test]
    fn a_second_run_changes_nothing_and_drops_no_key() {
        for url in [None, Some("s3://b/f"), Some("https://nas.test/b/f/")] {
            assert_eq!(changed(url, PRESENT, "AWS_REGION=other", "old"), "");
        }
        assert_eq!(changed(None, PRESENT, "", "new"), "snapshot-recipient=old,new");
    }

    #[test]
    fn a_disk_keeps_no_keys_of_the_bucket() {
        let wanted = of_disk(&DiskAddress::parse("file://one/mnt/usb").unwrap());
        let values = change(&pairs(PRESENT), &wanted, "old").values.into_iter();
        let texts = Vec::from_iter(values.map(|(key, value)| format!("{key}={}", value.unwrap().joined())));
        assert_eq!(
            texts.join(" ").replace("etcd-s3-", ""),
            "access-key= bucket= endpoint=file://one/mnt/usb folder= secret-key="
        );
    }

    #[test]
    fn another_server_inherits_nothing() {
        let change = changed(Some("https://other.test/b"), PRESENT, "", "old");
        assert_eq!(change, "access-key= endpoint=other.test folder= secret-key=");
    }
}
