//! The HTTP client and server, and rules that all HTTP servers share.

mod activity;
mod client;
mod head;
mod server;
mod slots;
mod stream;

use http::{Method, Request, Version};

pub use activity::{BoxError, ConnectionActivity, RunningRequest, TrackedBody, WriteTimeoutSocket};
pub use client::{Client, ClientConnection, handshake_http1, handshake_http2, open_http1};
pub use head::HeadTimeoutStream;
pub use server::{Handler, ServedConnection, ServerSettings, serve, serve_all, serve_with_upgrades, server_settings};
pub use slots::{ConnectionSlot, ConnectionSlots};
pub use stream::{Body, BoxStream, ByteStream, body, full_body};

/// Whether the server must leave out the body of its response to a HEAD request. hyper does that only for HTTP/1.
pub fn needs_empty_body<B>(request: &Request<B>) -> bool {
    request.method() == Method::HEAD && request.version() == Version::HTTP_2
}
