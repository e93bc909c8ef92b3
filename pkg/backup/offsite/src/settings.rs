//! The address of a bucket, and the keys for it.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use object_store::aws::AwsCredential;

use crate::Error;
use crate::transport::S3Transport;
use crate::versions::VersionLister;

pub const AMAZON: &str = "s3.amazonaws.com";
/// This provider refuses a bucket's name in the path.
const ALIBABA: &str = ".aliyuncs.com";
/// R2 has no Object Lock, and its support for checksums differs between objects and parts.
/// See <https://developers.cloudflare.com/r2/api/s3/api/>.
const CLOUDFLARE: &str = ".r2.cloudflarestorage.com";

/// Where a request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketLookup {
    /// In the path, unless the provider is known to refuse that.
    Auto,
    /// `https://BUCKET.HOST/`
    Dns,
    /// `https://HOST/BUCKET/`
    Path,
}

impl FromStr for BucketLookup {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.to_ascii_lowercase().as_str() {
            "auto" | "" => Ok(Self::Auto),
            "dns" => Ok(Self::Dns),
            "path" => Ok(Self::Path),
            _ => Err(Error::Settings("expected auto, dns or path".to_owned())),
        }
    }
}

pub struct S3Settings {
    /// `HOST[:PORT]`, or a URL.
    pub endpoint: String,
    pub bucket: String,
    pub lookup: BucketLookup,
    pub directory: String,
    pub region: String,
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
    /// PEM.
    pub authority: Option<Vec<u8>>,
    pub verifies: bool,
    pub is_plain_http: bool,
    pub timeout: Duration,
}

impl S3Settings {
    pub(crate) fn avoids_checksums(&self) -> bool {
        self.endpoint.contains(CLOUDFLARE)
    }

    pub(crate) fn is_virtual_hosted(&self) -> bool {
        self.lookup == BucketLookup::Dns
            || (self.lookup == BucketLookup::Auto && self.endpoint.trim_end_matches('/').ends_with(ALIBABA))
    }

    /// `None` for Amazon's own, which depends on the region.
    pub(crate) fn url(&self) -> Result<Option<String>, Error> {
        let scheme = if self.is_plain_http { "http" } else { "https" };
        let endpoint = self.endpoint.trim_end_matches('/');
        let url = match endpoint.split_once("://") {
            None if endpoint == AMAZON => return Ok(None),
            None => format!("{scheme}://{endpoint}"),
            Some((given, _)) if given == scheme => endpoint.to_owned(),
            Some(_) => return Err(Error::Settings(format!("the endpoint {endpoint} does not begin with {scheme}://"))),
        };
        let host = url.parse::<http::Uri>().ok().and_then(|url| url.host().map(str::to_owned));
        // The library parses it in both ways, and panics if the second fails.
        let Some(host) = host.filter(|host| !host.is_empty() && url::Url::parse(&url).is_ok()) else {
            return Err(Error::Settings(format!("the endpoint {endpoint:?} is no host")));
        };
        if !self.is_virtual_hosted() {
            return Ok(Some(url));
        }
        if host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
            return Err(Error::Settings(format!("the lookup type dns needs a host name as the endpoint, not {host}")));
        }
        Ok(Some(url.replacen("://", &format!("://{}.", self.bucket), 1)))
    }

    pub(crate) fn version_lister(&self, transport: S3Transport) -> Result<VersionLister, Error> {
        let credential = AwsCredential {
            key_id: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            token: self.session_token.clone(),
        };
        Ok(VersionLister { transport, url: self.bucket_url()?, region: self.region.clone(), credential })
    }

    /// The URL to which requests for the whole bucket go.
    fn bucket_url(&self) -> Result<String, Error> {
        let Self { bucket, region, .. } = self;
        Ok(match (self.url()?, self.is_virtual_hosted()) {
            (Some(url), true) => format!("{url}/"),
            (Some(url), false) => format!("{url}/{bucket}"),
            (None, true) => format!("https://{bucket}.s3.{region}.amazonaws.com/"),
            (None, false) => format!("https://s3.{region}.amazonaws.com/{bucket}"),
        })
    }

    /// The library would put other characters into URLs and headers unchecked.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let is_name = |text: &str| text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        let is_key = |text: &str| text.bytes().all(|b| b.is_ascii_graphic());
        let wrong = [
            ("bucket's name", is_name(&self.bucket)),
            ("region", is_name(&self.region)),
            ("access key", is_key(&self.access_key)),
            ("session token", self.session_token.as_deref().is_none_or(is_key)),
        ];
        match wrong.into_iter().find(|(_, is_valid)| !is_valid) {
            Some((what, _)) => Err(Error::Settings(format!("the {what} has a character that S3 does not allow"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bucket;

    fn settings(endpoint: &str, lookup: BucketLookup) -> S3Settings {
        S3Settings {
            endpoint: endpoint.to_owned(),
            bucket: "b".to_owned(),
            lookup,
            directory: "/a/b/".to_owned(),
            region: "r".to_owned(),
            access_key: "k".to_owned(),
            secret_key: "s".to_owned(),
            session_token: None,
            authority: None,
            verifies: true,
            is_plain_http: false,
            timeout: Duration::from_secs(60),
        }
    }

    #[test]
    fn wrong_settings_are_refused_before_any_request() {
        let open = |endpoint: &str, bucket: &str, access_key: &str| {
            let settings = S3Settings {
                bucket: bucket.to_owned(),
                access_key: access_key.to_owned(),
                ..settings(endpoint, BucketLookup::Auto)
            };
            Bucket::open(&settings).map(|bucket| bucket.location("x")).map_err(|error| error.to_string())
        };
        assert_eq!(open("s3.test:9000", "b", "k").as_deref(), Ok("s3://b/a/b/x"));
        assert_eq!(open("https://s3.test/", "b", "k").as_deref(), Ok("s3://b/a/b/x"));
        assert!(open("http://s3.test", "b", "k").unwrap_err().contains("https://"));
        assert!(open("'192.0.2.1:9000'", "b", "k").is_err() && open("192.0.2.300", "b", "k").is_err());
        assert!(open("s3 test", "b", "k").is_err() && open("s3.test", "b/c", "k").is_err());
        assert!(open("s3.test", "b", "k\n").unwrap_err().contains("access key"));
    }

    #[test]
    fn the_lookup_type_decides_where_the_bucket_is_named() {
        let url = |endpoint, lookup: &str| {
            settings(endpoint, lookup.parse().unwrap()).url().map_err(|error| error.to_string())
        };
        for (endpoint, lookup, expected) in [
            ("s3.test:9000", "auto", "https://s3.test:9000"),
            ("https://s3.test:9000/", "DNS", "https://b.s3.test:9000"),
            ("oss-eu-central-1.aliyuncs.com", "", "https://b.oss-eu-central-1.aliyuncs.com"),
            ("oss-eu-central-1.aliyuncs.com", "path", "https://oss-eu-central-1.aliyuncs.com"),
        ] {
            assert_eq!(url(endpoint, lookup), Ok(Some(expected.to_owned())));
        }
        assert!(url("192.0.2.1:9000", "dns").unwrap_err().contains("needs a host name"));
        assert!("virtual".parse::<BucketLookup>().is_err());
    }
}
