//! Settings of connections to clients and to endpoints.

use std::time::Duration;

use tokio::net::TcpStream;

/// HTTP/2 flow control: room for a fast transfer, without letting one stream take all memory.
pub const STREAM_WINDOW: u32 = 1 << 20;
pub const CONNECTION_WINDOW: u32 = 4 << 20;
/// The total size of a message's headers.
pub const HEADERS_MAX: u32 = 128 << 10;
/// For HTTP/1. hyper reserves 32 bytes for each possible line before it reads a head, and the allocator caches no larger
/// block than this takes. With more lines, each request costs a tenth more.
pub const HEADER_LINES_MAX: usize = 1000;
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
