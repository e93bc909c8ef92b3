//! Errors of calls to a plugin.

use tonic::Code;

/// A failed call, worded like Go's gRPC errors because it ends up in Events.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rpc error: code = {} desc = {message}", name(*code))]
pub struct Error {
    pub code: Code,
    pub message: String,
}

impl Error {
    /// Whether the call has failed for certain. Otherwise the driver may still be working on it.
    pub fn is_final(&self) -> bool {
        use Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable};
        !matches!(self.code, Cancelled | DeadlineExceeded | Unavailable | ResourceExhausted | Aborted)
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        // A plugin that died during a call may succeed once it is back; it did not answer `Unknown`.
        match (status.code(), lost(&status)) {
            (Code::Unknown, Some(why)) => Self { code: Code::Unavailable, message: why },
            (code, _) => Self { code, message: status.message().to_owned() },
        }
    }
}

/// The transport error, if the connection is the reason that there is no response.
fn lost(status: &tonic::Status) -> Option<String> {
    let mut error = std::error::Error::source(status)?;
    while let Some(source) = error.source() {
        error = source;
    }
    Some(error.to_string())
}

fn name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_called_as_in_go() {
        let text = |code| Error { code, message: "x".into() }.to_string();
        assert_eq!(text(Code::Cancelled), "rpc error: code = Canceled desc = x");
        assert_eq!(text(Code::InvalidArgument), "rpc error: code = InvalidArgument desc = x");
        assert_eq!(text(Code::DeadlineExceeded), "rpc error: code = DeadlineExceeded desc = x");
    }

    #[test]
    fn a_lost_connection_is_no_answer() {
        let lost = tonic::Status::from_error(Box::new(std::io::Error::other("gone")));
        assert_eq!(Error::from(lost).to_string(), "rpc error: code = Unavailable desc = gone");
        let answer = Error::from(tonic::Status::unknown("no idea"));
        assert_eq!(answer.to_string(), "rpc error: code = Unknown desc = no idea");
    }
}
