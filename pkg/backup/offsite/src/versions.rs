//! Finds backups behind delete markers. In a bucket with versioning or Object Lock, a deletion only hides an object.
//!
//! `object_store` cannot list versions, so this sends the request
//! [ListObjectVersions](https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html) itself.

use std::fmt;

use http_body_util::{BodyExt as _, Limited};
use jiff::{SignedDuration, Timestamp};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequestBody, HttpService as _};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tower::BoxError;

use crate::transport::S3Transport;

/// A page has 1,000 versions.
const PAGES_MAX: usize = 2000;
const PAGE_BYTES_MAX: usize = 8 << 20;

/// The way to a bucket for requests that `object_store` lacks.
pub(crate) struct VersionLister {
    pub transport: S3Transport,
    pub url: String,
    pub region: String,
    pub credential: AwsCredential,
}

/// A folder whose snapshots are all behind delete markers.
#[derive(Debug)]
pub struct EmptiedFolder {
    pub(crate) bucket: String,
    pub(crate) folder: String,
    pub(crate) versions: HiddenVersions,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct HiddenVersions {
    pub has_snapshot: bool,
    /// When the newest object that is hidden now was written. The folder was still whole then.
    last_write: Timestamp,
    last_deletion: Timestamp,
}

/// The contents of all elements with this name.
fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let [start, end] = [format!("<{name}>"), format!("</{name}>")];
    xml.split(start.as_str()).skip(1).filter_map(|rest| Some(rest.split_once(end.as_str())?.0)).collect()
}

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    elements(xml, name).first().copied().unwrap_or_default()
}

fn modified(entry: &str) -> Timestamp {
    element(entry, "LastModified").parse().unwrap_or_default()
}

impl HiddenVersions {
    fn add_page(&mut self, page: &str, prefix: &str) {
        for marker in elements(page, "DeleteMarker") {
            self.last_deletion = self.last_deletion.max(modified(marker));
        }
        for version in elements(page, "Version").into_iter().filter(|it| element(it, "IsLatest") != "true") {
            let name = element(version, "Key").strip_prefix(prefix).unwrap_or_default();
            self.has_snapshot |= name.ends_with(".age") && !name.contains('/');
            self.last_write = self.last_write.max(modified(version));
        }
    }
}

impl VersionLister {
    /// `prefix` is empty, or a folder with a slash at its end.
    pub async fn hidden_versions(&self, prefix: &str) -> Result<HiddenVersions, BoxError> {
        let mut found = HiddenVersions::default();
        let mut query = vec![("prefix", prefix.to_owned())];
        for _ in 0..PAGES_MAX {
            let page = self.page(&query).await?;
            found.add_page(&page, prefix);
            if element(&page, "IsTruncated") != "true" {
                return Ok(found);
            }

            query.truncate(1);
            query.push(("key-marker", element(&page, "NextKeyMarker").to_owned()));
            query.push(("version-id-marker", element(&page, "NextVersionIdMarker").to_owned()));
        }
        Err("the folder has too many versions".into())
    }

    async fn page(&self, query: &[(&str, String)]) -> Result<String, BoxError> {
        let mut url = format!("{}?versions=", self.url);
        for (name, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
            url.push_str(&format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
        }
        let mut request = http::Request::get(url).body(HttpRequestBody::empty())?;
        AwsAuthorizer::new(&self.credential, "s3", &self.region).try_authorize(&mut request, None)?;

        let response = self.transport.call(request).await?;
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        let body = Limited::new(response.into_body(), PAGE_BYTES_MAX).collect().await?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    }
}

impl fmt::Display for EmptiedFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bucket, folder, versions } = self;
        // A listing cuts its times off after the milliseconds.
        let whole = versions.last_write.checked_add(SignedDuration::from_millis(1)).unwrap_or(versions.last_write);
        write!(
            f,
            "s3://{bucket}/{folder} was emptied at {:.0}, but its backups still exist, behind delete markers. \
             Copy the folder as of {whole:.3} to a new bucket before a lifecycle rule removes them, as with MinIO's client:\n  \
             mc cp --recursive --rewind {whole:.3} ALIAS/{bucket}/{folder} ALIAS/NEW_BUCKET/{folder}\n\
             Then repeat this command with --etcd-s3-bucket NEW_BUCKET",
            versions.last_deletion
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: &str, key: &str, is_latest: bool, time: &str) -> String {
        format!(
            "<{kind}><Key>{key}</Key><VersionId>1</VersionId><IsLatest>{is_latest}</IsLatest>\
             <LastModified>2030-01-31T{time}Z</LastModified></{kind}>"
        )
    }

    #[test]
    fn the_way_back_leads_to_the_last_write_before_the_deletion() {
        let mut versions = HiddenVersions::default();
        let log = [
            entry("DeleteMarker", "f/log/1/a.age", true, "15:00:00"),
            entry("Version", "f/log/1/a.age", false, "14:00:15.250"),
        ];
        versions.add_page(&log.concat(), "f/");
        assert!(!versions.has_snapshot);

        let later =
            [entry("Version", "f/s-n-1.age", false, "12:00:00"), entry("Version", "f/ransom.txt", true, "15:01:00")];
        versions.add_page(&later.concat(), "f/");
        assert!(versions.has_snapshot);
        let text = EmptiedFolder { bucket: "b".into(), folder: "f/".into(), versions }.to_string();
        assert!(text.contains("emptied at 2030-01-31T15:00:00Z"), "{text}");
        assert!(text.contains("--rewind 2030-01-31T14:00:15.251Z ALIAS/b/f/ ALIAS/NEW_BUCKET/f/"), "{text}");
    }
}
