use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: Box<dyn std::error::Error + Send + Sync> },
    /// It has no cause, because a parser's message may quote a secret.
    #[error("the stored settings are unreadable")]
    Unreadable,
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
}

/// Why a change is not made.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("this server has no cluster-wide setting {0:?}")]
    UnknownKey(String),
    #[error("{key} {used} is in use; {}", possible_change(.used))]
    Range { key: String, used: String },
    #[error("{0} is a secret, and this cluster does not encrypt Secrets; run `coracle secrets-encrypt enable` first")]
    Unencrypted(String),
    #[error("server {server}: {why}")]
    Objection { server: String, why: String },
}

fn possible_change(ranges: &str) -> &'static str {
    if ranges.contains(',') {
        "it has both address families, and cannot change"
    } else {
        "it can only get a range of the other address family, after a comma"
    }
}

impl SettingsError {
    pub(crate) fn file<E: std::error::Error + Send + Sync + 'static>(path: &Path) -> impl Fn(E) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause: Box::new(cause) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_range_is_offered_another_family() {
        let text = |used: &str| Refusal::Range { key: "service-cidr".to_owned(), used: used.to_owned() }.to_string();
        assert!(text("10.43.0.0/16").contains("the other address family"));
        assert!(text("10.43.0.0/16,fd43::/112").ends_with("cannot change"));
    }
}
