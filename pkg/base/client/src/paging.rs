//! Lists a collection a page at a time, so that a large one needs little memory.

use apimachinery::meta::ObjectExt as _;
use futures::StreamExt as _;
use futures::stream::{BoxStream, try_unfold};
use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use serde_json::Value;

use crate::answer::Answer;

/// How much of each object a list has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Metadata,
    Whole,
}

/// The pages of the collection at `path`, each a list as JSON. The `limit` of the parameters is the size of a page, and
/// their resource version applies to the first. A page is requested when the stream is polled, and an error ends the stream.
pub fn pages(
    client: &Client,
    path: &str,
    parameters: ListParams,
    detail: Detail,
) -> BoxStream<'static, kube::Result<Value>> {
    let (client, collection) = (client.clone(), Request::new(path));
    let list = if detail == Detail::Metadata { Request::list_metadata } else { Request::list };
    let stream = try_unfold(Some(parameters), move |parameters| {
        let request = parameters.map(|parameters| {
            let request = list(&collection, &parameters).map_err(kube::Error::BuildRequest);
            (Answer::<()>::of(&client, request).text(), parameters)
        });
        async move {
            let Some((answer, parameters)) = request else { return kube::Result::Ok(None) };
            let page = apimachinery::tree::parse_text(&answer.await?).map_err(kube::Error::SerdeError)?;
            let token = page.meta_str("continue");
            let next = (!token.is_empty()).then(|| parameters.continue_token(token));
            Ok(Some((page, next)))
        }
    });
    stream.boxed()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::TryStreamExt as _;
    use kube::api::VersionMatch;
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_later_page_names_its_token_instead_of_the_revision() {
        let server = tower::service_fn(|request: http::Request<Body>| async move {
            let query = request.uri().query().unwrap().trim_prefix('&');
            let token = if query.contains("continue") { "" } else { "a=" };
            let page = json!({"metadata": {"continue": token}, "items": [query]});
            Ok::<_, Infallible>(http::Response::new(Body::from(page.to_string().into_bytes())))
        });
        let parameters = ListParams::default().limit(1).at("7").matching(VersionMatch::Exact);

        let all = pages(&Client::new(server, "default"), "/api/v1/pods", parameters, Detail::Whole);
        let queries: Vec<_> = all.map_ok(|page| page["items"][0].clone()).try_collect().await.unwrap();
        assert_eq!(queries, ["limit=1&resourceVersion=7&resourceVersionMatch=Exact", "limit=1&continue=a%3D"]);
    }
}
