//! Rules that all HTTP servers share.

mod activity;
mod slots;

use http::{Method, Request, Version};

pub use activity::{BoxError, ConnectionActivity, RunningRequest, TrackedBody, WriteTimeoutSocket};
pub use slots::{ConnectionSlot, ConnectionSlots};

/// Whether the server must leave out the body of its response to a HEAD request. hyper does that only for HTTP/1.
pub fn needs_empty_body<B>(request: &Request<B>) -> bool {
    request.method() == Method::HEAD && request.version() == Version::HTTP_2
}
