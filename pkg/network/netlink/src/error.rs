//! Errors of the kernel.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("opening a netlink socket")]
    Open(#[source] io::Error),
    #[error("{what}")]
    Refused { what: String, source: rtnetlink::Error },
    #[error("interface {0} is missing")]
    Missing(String),
}

impl Error {
    /// The kernel's error number; 0 if there was no response.
    pub fn code(&self) -> i32 {
        match self {
            Self::Refused { source, .. } => code_of(source),
            _ => 0,
        }
    }

    /// Whether the kernel lacks the feature, or lacks it for this address family.
    pub fn is_unsupported(&self) -> bool {
        const NO_FAMILY: i32 = 97;
        [Self::NOT_SUPPORTED, NO_FAMILY].contains(&self.code())
    }

    /// The interface, route or entry already exists.
    pub const EXISTS: i32 = 17;
    /// No such route or neighbour.
    pub const NO_ENTRY: i32 = 2;
    /// No such process: what the kernel returns for a route that is gone.
    pub const NO_PROCESS: i32 = 3;
    pub const NO_DEVICE: i32 = 19;
    /// The kernel was built without this feature, or its module is not loaded.
    pub const NOT_SUPPORTED: i32 = 95;
    /// This machine does not have the address.
    pub const NO_ADDRESS: i32 = 99;
    /// The gateway is not on any link.
    pub const UNREACHABLE: i32 = 101;

    pub(crate) fn refused(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> Self {
        let what = what.into();
        move |source| Self::Refused { what, source }
    }
}

pub(crate) fn code_of(error: &rtnetlink::Error) -> i32 {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.raw_code().abs(),
        _ => 0,
    }
}

/// Treats `codes` as success: the requested state was already there.
pub(crate) fn allow(outcome: Result<(), rtnetlink::Error>, codes: &[i32]) -> Result<(), rtnetlink::Error> {
    match outcome {
        Err(error) if codes.contains(&code_of(&error)) => Ok(()),
        other => other,
    }
}
