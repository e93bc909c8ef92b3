//! Lists. If no conversion is necessary, the stored bytes are joined while they are sent.

use apimachinery::ApiResult;
use bytes::Bytes;
use http::StatusCode;
use registry::{ListError, ListPage, VersionedResource};
use serde_json::{Map, Value, json};

use super::partial::partial;
use super::render::{self, api_version, needed_tree};
use super::{options, splice, table, untyped};
use crate::http::negotiate::{NegotiatedMedia, Representation};
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

pub async fn list(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<Response> {
    let media = render::negotiate(context, found, false)?;
    let query = options::list(context, found)?;
    if !(context.is_caught_up && query.resource_version.is_empty() && query.continue_token.is_empty()) {
        context.registry().reach_list(&query).await?;
    }
    answer(context, found, context.registry().list(found.resource, context.scope(found), &query), media)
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
    if render::is_stored_json(found, media) && media.form != Representation::Partial {
        return spliced(context, found, &head, &page, media);
    }
    if render::is_message(media) {
        let messages: ApiResult<Vec<Bytes>> = page.items.iter().map(|item| render::message(found, item)).collect();
        return splice::protobuf(context.headers(), &head, messages?);
    }
    if render::is_partial_message(found, media) && media.form == Representation::PartialList {
        let messages: ApiResult<_> =
            page.items.iter().map(|item| render::partial_message(item.body()).map(Bytes::from)).collect();
        return splice::protobuf(context.headers(), &partial_head(&head, media), messages?);
    }
    let items: ApiResult<Vec<Value>> =
        page.items.iter().map(|stored| needed_tree(found, stored.body(), media)).collect();
    shaped(context, found, head, items?, media)
}

/// A list, a table or a list of metadata that is made of pieces of the stored bytes.
fn spliced(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    head: &Value,
    page: &ListPage,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let headers = context.headers();
    let bodies = page.items.iter().map(|item| item.body());
    Ok(match media.form {
        Representation::Whole => splice::json(headers, head, "items", bodies.cloned().collect(), is_built_in(found)),
        Representation::Table => {
            let options = table::TableOptions::from_query(context, media.version)?;
            let now = jiff::Timestamp::now().as_second();
            let rows: ApiResult<_> =
                bodies.map(|body| table::stored_row(found, options, body, now).map(Bytes::from)).collect();
            splice::json(headers, &table::head(found, options, head), "rows", rows?, false)
        }
        Representation::Partial | Representation::PartialList => {
            let items: ApiResult<_> = bodies.map(|body| render::cut(body, media.version).map(Bytes::from)).collect();
            splice::json(headers, &partial_head(head, media), "items", items?, false)
        }
    })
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

/// Only the items of custom resources name their kind.
fn is_built_in(found: VersionedResource<'_>) -> bool {
    render::type_of(found).is_some()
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
