//! Logging to standard error: time, level, target, message, fields.

use tracing_subscriber::{EnvFilter, fmt};

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("--log-level {level:?}: {why}")]
    Filter { level: String, why: tracing_subscriber::filter::ParseError },
    #[error("logging has already been started")]
    Started,
}

/// Starts logging at `level` (`info`, `debug` or a filter such as `info,kubelet=debug`); `RUST_LOG` overrides it. The
/// libraries for Raft, HTTP and backups stay at `warn`: their other messages are noise that no user can act on. rustls
/// logs only if a feature is on, which only tests ask for.
pub fn init(level: &str) -> Result<(), LoggingError> {
    let quiet = "openraft=error,hyper=warn,h2=warn,tower=warn,rustls=off,hyper_rustls=off,kube_client=warn,tonic=warn,\
         netlink_proto=warn,rustic_core=warn";
    let filter = match std::env::var("RUST_LOG") {
        Ok(spec) => EnvFilter::try_new(spec),
        Err(_) => EnvFilter::try_new(format!("{quiet},{level}")),
    };
    let filter = filter.map_err(|why| LoggingError::Filter { level: level.to_owned(), why })?;
    fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        // The report of a closed pipe would go to the same pipe, and panic.
        .log_internal_errors(false)
        .try_init()
        .map_err(|_| LoggingError::Started)
}
