//! The URL of a bucket, as people copy it from a provider's pages or from other tools.

use std::str::FromStr;

use percent_encoding::percent_decode_str;
use url::{Position, Url};

use crate::Error;
use crate::settings::{AMAZON, BucketLookup};

/// Providers without `s3` in their host names. One label comes before each of these, and a bucket's name before that.
const REGIONAL_DOMAINS: [&str; 4] =
    [".digitaloceanspaces.com", ".linodeobjects.com", ".your-objectstorage.com", ".aliyuncs.com"];
/// Providers with host names like `[BUCKET.]s3.REGION.DOMAIN`.
const S3_DOMAINS: [&str; 5] =
    [".amazonaws.com", ".backblazeb2.com", ".wasabisys.com", ".scw.cloud", ".io.cloud.ovh.net"];

#[derive(Debug, PartialEq, Eq)]
pub struct BucketAddress {
    /// `HOST[:PORT]`. A URL with `s3://` has none.
    pub endpoint: Option<String>,
    pub is_plain_http: bool,
    pub bucket: String,
    pub folder: String,
    pub region: Option<String>,
    pub lookup: BucketLookup,
}

/// It does not repeat the URL, which may have a key.
fn wrong(why: &str) -> Error {
    Error::Settings(format!("the URL {why}; expected https://HOST/BUCKET/FOLDER, or at Amazon s3://BUCKET/FOLDER"))
}

impl FromStr for BucketAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim().replacen("arn:aws:s3:::", "s3://", 1);
        if let Some((scheme, path)) = text.split_once("://")
            && scheme.eq_ignore_ascii_case("s3")
        {
            return Self::of_path(path);
        }

        // restic puts `s3:` first.
        let text = text.strip_prefix("s3:").unwrap_or(&text);
        let url = match text.split('/').next() {
            _ if text.contains("://") => Url::parse(text),
            Some(host) if host.contains(['.', ':']) && !host.starts_with('.') => Url::parse(&format!("https://{text}")),
            _ => return Err(wrong("names no server")),
        };
        Self::of_url(&url.map_err(|error| wrong(&format!("cannot be read ({error})")))?)
    }
}

impl BucketAddress {
    /// Takes `BUCKET/FOLDER`.
    fn of_path(path: &str) -> Result<Self, Error> {
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let bucket = parts.next().ok_or_else(|| wrong("names no bucket"))?.to_owned();
        if bucket.contains([':', '@']) || path.contains('?') {
            return Err(wrong("has more than a bucket and a folder"));
        }

        let folder = Vec::from_iter(parts).join("/");
        Ok(Self { endpoint: None, is_plain_http: false, bucket, folder, region: None, lookup: BucketLookup::Auto })
    }

    fn of_url(url: &Url) -> Result<Self, Error> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(wrong("is not one of S3"));
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(wrong("has keys, which belong in --access-key and --secret-key"));
        }

        let host = &url[Position::BeforeHost..Position::AfterPort];
        let path = percent_decode_str(url.path()).decode_utf8().map_err(|_| wrong("is not UTF-8"))?;
        if let Some(bucket) = path.strip_prefix("/s3/buckets/").filter(|_| host.ends_with("console.aws.amazon.com")) {
            let query = |name| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
            let address = Self::of_path(&format!("{bucket}/{}", query("prefix").unwrap_or_default()))?;
            return Ok(Self { endpoint: Some(AMAZON.to_owned()), region: query("region"), ..address });
        }
        if url.query().is_some() || url.fragment().is_some() {
            return Err(wrong("has more than a bucket and a folder"));
        }

        let (endpoint, region) = endpoint_in(host).unwrap_or((host, None));
        let bucket = host[..host.len() - endpoint.len()].trim_end_matches('.');
        // No certificate covers a name with further dots.
        let is_in_host = !bucket.is_empty() && !bucket.contains('.');
        Ok(Self {
            endpoint: Some(endpoint.to_owned()),
            is_plain_http: url.scheme() == "http",
            region: region.map(str::to_owned),
            lookup: if is_in_host { BucketLookup::Dns } else { BucketLookup::Auto },
            ..Self::of_path(&format!("{bucket}/{path}"))?
        })
    }
}

/// The host name of a known provider without the bucket's name, and its region.
fn endpoint_in(host: &str) -> Option<(&str, Option<&str>)> {
    if let Some(start) = REGIONAL_DOMAINS.iter().find_map(|domain| host.strip_suffix(domain)) {
        let region = start.rsplit('.').next()?;
        return Some((&host[start.len() - region.len()..], Some(region.trim_start_matches("oss-"))));
    }

    let start = S3_DOMAINS.iter().find_map(|domain| host.strip_suffix(domain))?;
    let at = format!(".{start}").rfind(".s3")?;
    let region = start.rsplit('.').next().filter(|label| *label != "s3");
    Some((&host[at..], region.map(|label| label.trim_start_matches("s3-"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_as_people_paste_them() {
        for (url, expected) in [
            (" s3://b/a b/007/\r\n", "|b|a b/007|"),
            ("arn:aws:s3:::b", "|b||"),
            ("https://nas.test:9000/b//a%20b/", "nas.test:9000|b|a b|"),
            ("s3:http://[2001:db8::1]:9000/b/f", "[2001:db8::1]:9000|b|f|"),
            ("eu.s3.example.com/b/f", "eu.s3.example.com|b|f|"),
            ("https://s3-b.s3.eu-west-1.amazonaws.com/f", "s3.eu-west-1.amazonaws.com|s3-b|f|eu-west-1"),
            ("https://a.b.s3.amazonaws.com", "s3.amazonaws.com|a.b||"),
            ("https://s3.us-west-004.backblazeb2.com/b", "s3.us-west-004.backblazeb2.com|b||us-west-004"),
            ("https://b.fra1.digitaloceanspaces.com/f", "fra1.digitaloceanspaces.com|b|f|fra1"),
            ("https://s3.console.aws.amazon.com/s3/buckets/b?region=r&prefix=f/", "s3.amazonaws.com|b|f|r"),
        ] {
            let BucketAddress { endpoint, bucket, folder, region, .. } = url.parse().unwrap();
            assert_eq!([endpoint.unwrap_or_default(), bucket, folder, region.unwrap_or_default()].join("|"), expected);
        }
    }

    #[test]
    fn a_refusal_names_the_cause_and_no_key() {
        for (url, expected) in [
            ("/mnt/backups", "no server"),
            ("backups/production", "no server"),
            ("https://nas.test/", "no bucket"),
            ("sftp://nas.test/b", "not one of S3"),
            ("https://key:hush@nas.test/b", "--secret-key"),
            ("s3://key:hush@b/f", "more than a bucket"),
            ("https://nas.test/b?signature=hush", "more than a bucket"),
        ] {
            let error = url.parse::<BucketAddress>().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }
}
