use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("nothing was changed: {}", listed(.0))]
    Problems(Vec<String>),
    #[error("{address}: {why}")]
    Machine { address: String, why: String },
    #[error("{0}: the SSH connection was lost")]
    Disconnected(String),
    #[error(
        "another run works on this cluster; it holds the lock on {address}. The lock of a run that is gone ends within a minute. To \
         end it now, remove {file} on every server"
    )]
    Locked { address: String, file: &'static str },
    #[error(
        "this run has lost its lock on {0} and has stopped, because another run may begin. Run the command again: it goes on \
         from here"
    )]
    LockLost(String),
    /// The cluster's view of a server or node.
    #[error("{0}")]
    Unready(String),
    #[error("the cluster is not ready: {}", listed(.0))]
    ClusterUnready(Vec<String>),
    #[error(
        "{0}\nNo further machine was changed. Repair the cause or the file, and run `coracle cluster apply` again: it goes on from here"
    )]
    Stopped(Box<Error>),
    #[error("{0}")]
    Removal(String),
    #[error("no server of the file answers")]
    NoServer,
    #[error("the API server: {0}")]
    Api(String),
    #[error("{}: {why}", path.display())]
    File { path: PathBuf, why: String },
}

fn listed(problems: &[String]) -> String {
    match problems {
        [one] => one.clone(),
        all => format!("{} problems:\n  {}", all.len(), all.join("\n  ")),
    }
}

impl Error {
    pub(crate) fn file<E: std::fmt::Display>(path: &std::path::Path) -> impl FnOnce(E) -> Self + use<E> {
        let path = path.to_owned();
        move |why| Self::File { path, why: why.to_string() }
    }

    /// `Ok` if no machine is failing.
    pub(crate) fn unless_ready(failing: Vec<String>) -> Result<(), Self> {
        if failing.is_empty() { Ok(()) } else { Err(Self::ClusterUnready(failing)) }
    }

    /// `Ok` if there are no problems.
    pub(crate) fn unless_empty(problems: Vec<String>) -> Result<(), Self> {
        if problems.is_empty() { Ok(()) } else { Err(Self::Problems(problems)) }
    }
}
