//! Lists: the newest state, a specific revision, or the next page.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult, GroupVersionKind, field};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::Resource;
use serde::{Deserialize, Serialize};
use storage::{ListOptions, ListRevision, Predicate, StorageError, StoredObject, StoredPage};

use crate::errors::{from_storage, parse_revision};
use crate::{Registry, SelectionPredicate, forms, keys};

/// How the `resourceVersion` of a list is interpreted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ResourceVersionMatch {
    #[default]
    Unset,
    NotOlderThan,
    Exact,
    /// An unknown value, refused when the query is validated.
    Other(String),
}

impl From<&str> for ResourceVersionMatch {
    fn from(text: &str) -> Self {
        match text {
            "" => Self::Unset,
            "NotOlderThan" => Self::NotOlderThan,
            "Exact" => Self::Exact,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl ResourceVersionMatch {
    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Unset => "",
            Self::NotOlderThan => "NotOlderThan",
            Self::Exact => "Exact",
            Self::Other(text) => text,
        }
    }
}

/// Collects invalid options of lists and watches, with upstream's messages.
pub(crate) struct OptionErrors(field::ErrorList);

impl OptionErrors {
    pub(crate) fn new() -> Self {
        Self(field::ErrorList::new())
    }

    pub(crate) fn forbid(&mut self, when: bool, field: &str, why: &str) {
        if when {
            self.0.push(field::Error::forbidden(&field::Path::new(field), why));
        }
    }

    pub(crate) fn unsupported(&mut self, version_match: &ResourceVersionMatch, supported: &[&str]) {
        if !supported.contains(&version_match.as_str()) {
            let path = field::Path::new(MATCH);
            self.0.push(field::Error::not_supported(&path, version_match.as_str(), supported));
        }
    }

    pub(crate) fn finish(self) -> ApiResult<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        Err(ApiError::invalid(&GroupVersionKind::new("meta.k8s.io", "v1", "ListOptions"), "", &self.0))
    }
}

pub(crate) const MATCH: &str = "resourceVersionMatch";
pub(crate) const MATCH_WITH_CONTINUE: &str = "resourceVersionMatch is forbidden when continue is provided";

#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    pub selection: SelectionPredicate,
    /// 0 means unlimited.
    pub limit: usize,
    pub continue_token: String,
    pub resource_version: String,
    pub version_match: ResourceVersionMatch,
    /// Whether the request has `sendInitialEvents`, which only watches accept.
    pub initial_events: bool,
    /// Returns the objects as they are stored, even if they lack fields: see [`crate::current_form`].
    pub as_stored: bool,
}

pub struct ListPage {
    pub items: Vec<StoredObject>,
    pub revision: u64,
    pub continue_token: String,
    /// The number of remaining objects; `None` with selectors, where it would be a guess.
    pub remaining: Option<u64>,
}

/// The error of a list.
#[derive(Debug)]
pub enum ListError {
    Api(ApiError),
    /// The revision of the continue token has been compacted. The second text is a token that continues at the newest
    /// state.
    ExpiredToken(ApiError, String),
}

impl From<ApiError> for ListError {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

/// For callers that do not continue at the newest state.
impl From<ListError> for ApiError {
    fn from(error: ListError) -> Self {
        match error {
            ListError::Api(error) | ListError::ExpiredToken(error, _) => error,
        }
    }
}

/// The contents of a continue token, in upstream's format.
#[derive(Serialize, Deserialize)]
struct ContinueToken {
    v: String,
    /// 0 means the newest revision.
    rv: i64,
    /// The last returned key, relative to the prefix.
    start: String,
}

const TOKEN_VERSION: &str = "meta.k8s.io/v1";
const EXPIRED_TOKEN: &str = "The provided continue parameter is too old to display a consistent list result. \
     You can start a new list without the continue parameter, or use the continue token in this response to retrieve \
     the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that \
     were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

impl ContinueToken {
    fn encode(rv: i64, start: &str) -> String {
        let token = Self { v: TOKEN_VERSION.to_owned(), rv, start: start.to_owned() };
        // A struct of two strings and a number can always be serialized.
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token).unwrap_or_default())
    }

    fn decode(text: &str) -> ApiResult<Self> {
        let invalid =
            |why: &str| ApiError::bad_request(format!("invalid continue token: continue key is not valid{why}"));
        let bytes = decode_base64(text).map_err(|at| invalid(&format!(": illegal base64 data at input byte {at}")))?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|error| invalid(&format!(": {error}")))?;
        let Self { v, rv, start } = &token;
        if v != TOKEN_VERSION {
            return Err(invalid(&format!(": server does not recognize this encoded version {v}")));
        }
        if *rv == 0 {
            return Err(invalid(": incorrect encoded start resourceVersion (version meta.k8s.io/v1)"));
        }
        if start.is_empty() {
            return Err(invalid(": encoded start key empty (version meta.k8s.io/v1)"));
        }
        // The key must stay below the prefix.
        let relative = start.strip_prefix('/').unwrap_or(start);
        if relative.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(invalid(&format!(": {start}")));
        }
        Ok(Self { start: relative.to_owned(), ..token })
    }
}

/// Decodes unpadded URL-safe base64. The error is the position of the first invalid byte.
fn decode_base64(text: &str) -> Result<Vec<u8>, usize> {
    URL_SAFE_NO_PAD.decode(text).map_err(|error| match error {
        base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
        _ => text.len(),
    })
}

impl ListQuery {
    fn check(&self) -> ApiResult<()> {
        let mut errors = OptionErrors::new();
        if self.version_match != ResourceVersionMatch::Unset {
            let alone = self.resource_version.is_empty();
            errors.forbid(alone, MATCH, "resourceVersionMatch is forbidden unless resourceVersion is provided");
            errors.forbid(!self.continue_token.is_empty(), MATCH, MATCH_WITH_CONTINUE);
            errors.unsupported(&self.version_match, &["Exact", "NotOlderThan", ""]);
            let exactly_any = self.version_match == ResourceVersionMatch::Exact && self.resource_version == "0";
            errors.forbid(exactly_any, MATCH, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
        errors.forbid(self.initial_events, "sendInitialEvents", "sendInitialEvents is forbidden for list");
        errors.finish()
    }

    /// Returns the revision to read, and the key to start after.
    pub(crate) fn position(&self, prefix: &str) -> ApiResult<(ListRevision, Option<String>)> {
        self.check()?;
        if !self.continue_token.is_empty() {
            if !self.resource_version.is_empty() && self.resource_version != "0" {
                return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
            }
            let token = ContinueToken::decode(&self.continue_token)?;
            let at =
                u64::try_from(token.rv).ok().filter(|rv| *rv > 0).map_or(ListRevision::Newest, ListRevision::Exact);
            return Ok((at, Some(format!("{prefix}{}", token.start))));
        }
        let revision = parse_revision(&self.resource_version)?;
        let at = match (revision, &self.version_match) {
            (None | Some(0), _) => ListRevision::Newest,
            (Some(rv), ResourceVersionMatch::Exact) => ListRevision::Exact(rv),
            // Without `resourceVersionMatch`, a limit means exactly this revision.
            (Some(rv), ResourceVersionMatch::Unset) if self.limit > 0 => ListRevision::Exact(rv),
            (Some(rv), _) => ListRevision::NotOlderThan(rv),
        };
        Ok((at, None))
    }
}

impl Registry {
    /// Lists one namespace, or all with `None`.
    pub fn list(
        &self,
        resource: &Arc<Resource>,
        namespace: Option<&str>,
        query: &ListQuery,
    ) -> Result<ListPage, ListError> {
        let mut page = self.list_stored(resource, namespace, query)?;
        if !query.as_stored {
            let current = page.items.into_iter().map(|stored| forms::current(resource, stored));
            page.items = current.collect::<ApiResult<_>>()?;
        }
        Ok(page)
    }

    fn list_stored(
        &self,
        resource: &Arc<Resource>,
        namespace: Option<&str>,
        query: &ListQuery,
    ) -> Result<ListPage, ListError> {
        let namespace = namespace.or_else(|| query.selection.single_namespace().filter(|_| resource.namespaced));
        let prefix = keys::prefix(resource, namespace);
        let (at, after) = query.position(&prefix)?;
        if let Some(page) = self.list_one(resource, namespace, query, at, after.as_deref()) {
            return page.map_err(|error| from_storage(error).into());
        }
        let selection = query.selection.clone();
        let predicate: Option<Predicate> = if selection.is_everything() {
            None
        } else {
            let resource = resource.clone();
            Some(Arc::new(move |object: &StoredObject| selection.matches(&resource, object)))
        };
        let exact = matches!(at, ListRevision::Exact(_));
        let options = ListOptions { at, after: after.clone(), limit: query.limit, predicate };
        let page = match self.storage.list(&prefix, &options) {
            Ok(page) => page,
            Err(StorageError::Compacted { .. }) if after.is_some() => {
                let start = after.as_deref().and_then(|key| key.strip_prefix(&prefix)).unwrap_or("");
                return Err(ListError::ExpiredToken(
                    ApiError::expired(EXPIRED_TOKEN),
                    ContinueToken::encode(-1, start),
                ));
            }
            Err(StorageError::Compacted { .. }) if exact => {
                return Err(ApiError::expired("The resourceVersion for the provided list is too old.").into());
            }
            Err(other) => return Err(from_storage(other).into()),
        };
        Ok(to_page(page, &prefix, query.selection.is_everything()))
    }

    /// The current number of objects in one namespace, or in all with `None`. Does not read the objects.
    pub fn count(&self, resource: &Resource, namespace: Option<&str>) -> usize {
        self.storage.count(&keys::prefix(resource, namespace))
    }

    /// `metadata.name=<name>` needs no scan.
    fn list_one(
        &self,
        resource: &Resource,
        namespace: Option<&str>,
        query: &ListQuery,
        at: ListRevision,
        after: Option<&str>,
    ) -> Option<Result<ListPage, StorageError>> {
        let name = query.selection.single_name()?;
        if resource.namespaced && namespace.is_none() {
            return None;
        }
        let key = keys::object(resource, namespace.unwrap_or(""), name);
        let wanted = |object: &StoredObject| {
            query.selection.matches(resource, object) && after.is_none_or(|after| object.key() > after)
        };
        let page = |(object, revision): (Option<StoredObject>, storage::Revision)| ListPage {
            items: object.into_iter().filter(wanted).collect(),
            revision: revision.get(),
            continue_token: String::new(),
            remaining: None,
        };
        // Returns the same error for a compacted revision as other lists.
        match self.storage.get_at(&key, at) {
            Err(StorageError::Compacted { .. }) => None,
            found => Some(found.map(page)),
        }
    }
}

fn to_page(page: StoredPage, prefix: &str, count: bool) -> ListPage {
    let revision = page.revision.get();
    let start = page.next.as_deref().map(|key| key.strip_prefix(prefix).unwrap_or(key).to_owned());
    let continue_token = start.map(|start| ContinueToken::encode(i64::try_from(revision).unwrap_or(0), &start));
    let remaining = page.remaining.filter(|_| count && continue_token.is_some());
    ListPage { items: page.items, revision, continue_token: continue_token.unwrap_or_default(), remaining }
}
