use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("nothing was changed: {}", listed(.0))]
    Problems(Vec<String>),
    #[error("{address}: {why}")]
    Machine { address: String, why: String },
    #[error("another run works on this cluster; it holds the lock on {0}")]
    Locked(String),
    #[error(
        "{0}\nNo further machine was changed. Repair the cause or the file, and run `coracle cluster apply` again: it goes on from here"
    )]
    Stopped(Box<Error>),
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

    /// `Ok` if there are no problems.
    pub(crate) fn unless_empty(problems: Vec<String>) -> Result<(), Self> {
        if problems.is_empty() { Ok(()) } else { Err(Self::Problems(problems)) }
    }
}
