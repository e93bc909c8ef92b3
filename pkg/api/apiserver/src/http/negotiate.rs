//! Content negotiation: picks the first entry of the Accept header that can be served.
//!
//! CBOR is not supported, as in upstream, where its feature gate is off by default: clients get 406 or 415. The type
//! table could encode it like protobuf.

use apimachinery::{ApiError, ApiResult};
use http::HeaderMap;
use http::header::{ACCEPT, USER_AGENT};

use super::accept::entries;
use super::query::QueryParameters;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum WireFormat {
    #[default]
    Json,
    Yaml,
    Protobuf,
}

/// In the order in which wildcards are resolved.
pub const FORMATS: [(WireFormat, &str); 3] =
    [(WireFormat::Json, "json"), (WireFormat::Yaml, "yaml"), (WireFormat::Protobuf, "vnd.kubernetes.protobuf")];

/// The supported media types, as error messages list them.
pub const MEDIA_TYPES: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
/// The same for watches, without YAML, which has no framing.
const STREAM_MEDIA_TYPES: &str = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

/// The object itself, or another representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Representation {
    #[default]
    Whole,
    Table,
    Partial,
    PartialList,
}

/// The version of `meta.k8s.io` for a table or partial object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum MetaVersion {
    #[default]
    V1,
    V1Beta1,
}

impl MetaVersion {
    pub fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1Beta1 => "meta.k8s.io/v1beta1",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct NegotiatedMedia {
    pub format: WireFormat,
    pub form: Representation,
    /// The version of the form, if that is not the whole object.
    pub version: MetaVersion,
    pub pretty: bool,
}

/// The formats that an endpoint supports.
#[derive(Clone, Copy, Debug)]
pub struct SupportedFormats {
    /// Also partial objects.
    pub forms: bool,
    pub tables: bool,
    /// The kind can be encoded in protobuf.
    pub protobuf: bool,
    /// A stream of events.
    pub stream: bool,
}

pub fn accept(headers: &HeaderMap) -> &str {
    headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// Picks the format for a built-in kind. With `forms`, partial objects are allowed.
pub fn negotiate(headers: &HeaderMap, query: &QueryParameters<'_>, forms: bool) -> ApiResult<NegotiatedMedia> {
    negotiate_offer(headers, query, SupportedFormats { forms, tables: false, protobuf: true, stream: false })
}

/// Picks the format of a response.
pub fn negotiate_offer(
    headers: &HeaderMap,
    query: &QueryParameters<'_>,
    offer: SupportedFormats,
) -> ApiResult<NegotiatedMedia> {
    let pretty = is_pretty(headers, query);
    let accept = accept(headers);
    if matches!(accept, "" | "*/*" | "application/json") {
        return Ok(NegotiatedMedia { pretty, ..NegotiatedMedia::default() });
    }
    for entry in entries(accept) {
        for (format, subtype) in FORMATS {
            if entry.matches("application", subtype)
                && let Some((form, version)) = form(&entry, format, offer)
            {
                let pretty = pretty || entry.parameter("pretty") == Some("1");
                return Ok(NegotiatedMedia { format, form, version, pretty });
            }
        }
    }
    Err(not_acceptable(if offer.stream { STREAM_MEDIA_TYPES } else { MEDIA_TYPES }))
}

/// The form that an entry requests; `None` if this format does not support it.
fn form(
    entry: &super::accept::AcceptEntry<'_>,
    format: WireFormat,
    offer: SupportedFormats,
) -> Option<(Representation, MetaVersion)> {
    let named = |name: &str| entry.parameter(name).filter(|value| !value.is_empty());
    if named("stream").is_some_and(|stream| stream != "watch" || format == WireFormat::Yaml)
        || named("sv").is_some_and(|version| !offer.forms || version != "v1")
        || (offer.stream && format == WireFormat::Yaml)
    {
        return None;
    }
    let wanted = ["as", "g", "v"].map(|name| entry.parameter(name));
    if wanted == [None; 3] {
        let served = format != WireFormat::Protobuf || offer.protobuf;
        return served.then_some((Representation::Whole, MetaVersion::V1));
    }
    let version = match (wanted[1], wanted[2]) {
        (Some("meta.k8s.io"), Some("v1")) => MetaVersion::V1,
        (Some("meta.k8s.io"), Some("v1beta1")) => MetaVersion::V1Beta1,
        _ => return None,
    };
    let form = match wanted[0] {
        // Cells can hold any JSON value, which protobuf has no message for.
        Some("Table") if offer.tables && format != WireFormat::Protobuf => Representation::Table,
        Some("PartialObjectMetadata") => Representation::Partial,
        Some("PartialObjectMetadataList") => Representation::PartialList,
        _ => return None,
    };
    offer.forms.then_some((form, version))
}

pub fn not_acceptable(accepted: &str) -> ApiError {
    ApiError::not_acceptable(format!("only the following media types are accepted: {accepted}"))
}

/// Requested, or a client whose output a person reads: browsers, curl, wget.
fn is_pretty(headers: &HeaderMap, query: &QueryParameters<'_>) -> bool {
    if let Some(value) = query.find("pretty").filter(|value| !value.is_empty()) {
        return matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True");
    }
    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
    ["curl", "Wget", "Mozilla/5.0"].iter().any(|reader| agent.starts_with(reader))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESOURCE: SupportedFormats = SupportedFormats { forms: true, tables: true, protobuf: true, stream: false };
    const WATCH: SupportedFormats = SupportedFormats { stream: true, ..RESOURCE };
    const CUSTOM: SupportedFormats = SupportedFormats { protobuf: false, ..RESOURCE };
    const PLAIN: SupportedFormats = SupportedFormats { forms: false, ..RESOURCE };
    const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

    fn picked(accept: &str, query: &str, offer: SupportedFormats) -> Result<NegotiatedMedia, String> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().unwrap());
        negotiate_offer(&headers, &QueryParameters::parse(query), offer).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn the_first_supported_entry_wins() {
        use {Representation::*, WireFormat::*};
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let partial = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        for (accept, offer, want) in [
            ("application/vnd.kubernetes.protobuf, application/json", RESOURCE, Some((Protobuf, Whole))),
            ("application/vnd.kubernetes.protobuf,application/json", CUSTOM, Some((Json, Whole))),
            (PROTOBUF, CUSTOM, None),
            (table, RESOURCE, Some((Json, Table))),
            (table, PLAIN, Some((Json, Whole))),
            ("application/json;as=Table;v=v1;g=meta.k8s.io", PLAIN, None),
            ("application/json;as=Table;v=v2;g=meta.k8s.io", RESOURCE, None),
            ("application/json;as=Table", RESOURCE, None),
            ("application/yaml;as=Table;v=v1;g=meta.k8s.io", RESOURCE, Some((Yaml, Table))),
            ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io", RESOURCE, None),
            ("*/*;as=Table;v=v1;g=meta.k8s.io", RESOURCE, Some((Json, Table))),
            (partial, RESOURCE, Some((Protobuf, PartialList))),
            (partial, CUSTOM, Some((Protobuf, PartialList))),
            ("application/yaml", RESOURCE, Some((Yaml, Whole))),
            ("text/yaml", RESOURCE, None),
            ("application/cbor", RESOURCE, None),
            ("application/cbor, application/*", RESOURCE, Some((Json, Whole))),
            ("application/yaml;stream=watch", RESOURCE, None),
            ("application/json;stream=watch", WATCH, Some((Json, Whole))),
            ("application/vnd.kubernetes.protobuf;stream=watch", WATCH, Some((Protobuf, Whole))),
            ("application/vnd.kubernetes.protobuf;type=watch", WATCH, Some((Protobuf, Whole))),
            ("application/yaml", WATCH, None),
            ("application/json;stream=log", WATCH, None),
            ("application/json;sv=v1", RESOURCE, Some((Json, Whole))),
            ("application/json;sv=v2", RESOURCE, None),
        ] {
            assert_eq!(picked(accept, "", offer).ok().map(|m| (m.format, m.form)), want, "{accept}");
        }
        let beta = picked("application/json;as=Table;v=v1beta1;g=meta.k8s.io", "", RESOURCE).unwrap();
        assert_eq!(beta.version.api_version(), "meta.k8s.io/v1beta1");
    }

    #[test]
    fn errors_list_the_supported_types() {
        let text = "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf";
        assert_eq!(picked("image/png", "", RESOURCE), Err(text.to_owned()));
        let text = "only the following media types are accepted: application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";
        assert_eq!(picked("image/png", "", WATCH), Err(text.to_owned()));
    }

    #[test]
    fn browsers_and_curl_get_indented_json() {
        let pretty = |accept: &str, query: &str| picked(accept, query, RESOURCE).unwrap().pretty;
        for (query, want) in [("pretty=true", true), ("pretty=1", true), ("pretty=yes", false), ("pretty=0", false)] {
            assert_eq!(pretty("application/json", query), want, "{query}");
        }
        assert!(pretty("application/json;pretty=1", ""));
        let mut headers = HeaderMap::new();
        headers.insert(USER_AGENT, "curl/8".parse().unwrap());
        assert!(negotiate(&headers, &QueryParameters::default(), true).unwrap().pretty);
        assert!(!negotiate(&headers, &QueryParameters::parse("pretty=false"), true).unwrap().pretty);
    }
}
