//! Settings of connections to clients and to endpoints.

use std::time::Duration;

use tokio::net::TcpStream;

/// HTTP/2 flow control: room for a fast transfer, without letting one stream take all memory.
pub const STREAM_WINDOW: u32 = 1 << 20;
pub const CONNECTION_WINDOW: u32 = 4 << 20;
/// The total size of a message's headers.
pub const HEADERS_MAX: u32 = 128 << 10;
/// About as many as fit into [`HEADERS_MAX`] with HTTP/2, which adds 32 bytes for each. HTTP/1 needs a number, because
/// hyper reserves room for all lines before it reads a head.
pub const HEADER_LINES_MAX: usize = 4000;
/// A connection ends if the other side does not confirm probes.
pub const PROBE_EVERY: Duration = Duration::from_secs(30);
const PROBES: u32 = 4;

/// Lets the kernel detect that the other end is gone, and sends small writes without delay.
pub fn watch_over(stream: &TcpStream) {
    use rustix::net::sockopt;
    // Connections work without these settings, too.
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, PROBE_EVERY);
    let _ = sockopt::set_tcp_keepintvl(stream, PROBE_EVERY);
    let _ = sockopt::set_tcp_keepcnt(stream, PROBES);
}
