//! Lists. Their items are encoded and joined while they are sent.

use apimachinery::ApiResult;
use http::StatusCode;
use registry::{ListError, ListPage, ListQuery, StoredObject, VersionedResource};
use serde_json::{Map, Value, json};

use super::items::{ItemEncoder, ListItems};
use super::partial::partial;
use super::render::{self, api_version, is_built_in};
use super::splice::ListSplicer;
use super::{options, table, untyped};
use crate::http::negotiate::{NegotiatedMedia, Representation};
use crate::http::respond::{self, Response};
use crate::memory::ListTurn;
use crate::state::RequestContext;

pub async fn list(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<Response> {
    let media = render::negotiate(context, found, false)?;
    let query = ListQuery { as_stored: true, ..options::list(context, found)? };
    if !(context.is_caught_up && query.resource_version.is_empty() && query.continue_token.is_empty()) {
        context.registry().reach_list(&query).await?;
    }

    let listed = context.registry().list(found.resource, context.scope(found), &query);
    let size = listed.iter().flat_map(|page| &page.items).map(StoredObject::stored_size).sum();
    let turn = match context.is_in_process {
        // The loops of this process read at once, and must not wait behind a stalled client.
        true => ListTurn::default(),
        false => context.server.memory.turn_for_list(size, &context.user.name, &context.query).await?,
    };
    answer(context, found, listed, media).map(|response| turn.held_by(response))
}

/// Builds the response in the requested form.
pub fn answer(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    listed: Result<ListPage, ListError>,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let page = match listed {
        Ok(page) => page,
        Err(ListError::Api(error)) => return Err(error),
        Err(ListError::ExpiredToken(error, token)) => {
            let mut status = error.to_status();
            status["metadata"]["continue"] = token.into();
            return Ok(respond::status(context.parts, &error, &status));
        }
    };
    let head = json!({
        "kind": found.resource.list_kind, "apiVersion": api_version(found),
        "metadata": list_metadata(&page),
    });
    if page.items.is_empty() && !render::is_stored_json(found, media) {
        return shaped(context, found, head, Vec::new(), media);
    }

    let (head, table) = match media.form {
        Representation::Whole => (head, None),
        Representation::Table => {
            let options = table::TableOptions::from_query(context, media.version)?;
            (table::head(found, options, &head), Some(options))
        }
        Representation::PartialList => (partial_head(&head, media), None),
        Representation::Partial => return Err(render::is_a_list(found)),
    };
    let encoder = ItemEncoder {
        resource: found.resource.clone(),
        version: found.version.name,
        media,
        table,
        now: jiff::Timestamp::now().as_second(),
    };
    let items = ListItems::new(encoder, page.items)?;
    let untyped = render::is_verbatim(found, media) && is_built_in(found);
    ListSplicer::new(&head, items, media, untyped)?.send(context.headers())
}

fn partial_head(head: &Value, media: NegotiatedMedia) -> Value {
    json!({ "kind": "PartialObjectMetadataList", "apiVersion": media.version.api_version(), "metadata": head["metadata"] })
}

/// A list of trees in the requested form.
pub fn shaped(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    head: Value,
    items: Vec<Value>,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let answer = match media.form {
        Representation::Whole if is_built_in(found) => with_items(head, items.into_iter().map(untyped::tree).collect()),
        Representation::Whole => with_items(head, items),
        Representation::Table => {
            table::of(found, table::TableOptions::from_query(context, media.version)?, &items, &head)
        }
        Representation::PartialList => {
            let items = items.iter().map(|item| partial(item, media.version)).collect();
            with_items(partial_head(&head, media), items)
        }
        Representation::Partial => return Err(render::is_a_list(found)),
    };
    respond::value(StatusCode::OK, &answer, media)
}

fn with_items(mut head: Value, items: Vec<Value>) -> Value {
    head["items"] = items.into();
    head
}

fn list_metadata(page: &ListPage) -> Map<String, Value> {
    let mut metadata = Map::new();
    metadata.insert("resourceVersion".to_owned(), page.revision.to_string().into());
    if !page.continue_token.is_empty() {
        metadata.insert("continue".to_owned(), page.continue_token.as_str().into());
    }
    if let Some(remaining) = page.remaining.filter(|n| *n > 0) {
        metadata.insert("remainingItemCount".to_owned(), remaining.into());
    }
    metadata
}
