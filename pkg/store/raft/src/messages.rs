//! Messages between the programs around the members' stores. They go over the members' connections, but never into the
//! log, so they can carry keys.

use std::time::Duration;

use bytes::Bytes;

use crate::core::{Answerer, MemberCore};
use crate::peer::proto;

/// The longest work for an answer is writing the whole state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a member gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    #[error("it is starting")]
    Starting,
    #[error("it does not answer ({0})")]
    Unreachable(String),
}

impl MemberCore {
    pub(crate) async fn answer(&self, message: Bytes) -> Result<Bytes, AskError> {
        let answerer: Answerer = self.answerer.lock().clone().ok_or(AskError::Starting)?;
        Ok(answerer(message).await)
    }

    pub(crate) async fn ask(&self, member: u64, body: Bytes) -> Result<Bytes, AskError> {
        if member == self.identity.id() {
            return self.answer(body).await;
        }
        let unreachable = |why: &dyn std::fmt::Display| AskError::Unreachable(why.to_string());
        let link = self
            .links
            .as_ref()
            .and_then(|links| links.find(member))
            .ok_or_else(|| unreachable(&"it has no address"))?;
        let asking = async {
            let mut client = link.client().await.map_err(|error| unreachable(&error))?;
            let reply = client.ask(link.request(proto::Message { body })).await;
            reply.map(|reply| reply.into_inner().body).map_err(|status| unreachable(&status.message()))
        };
        tokio::time::timeout(ANSWER_TIMEOUT, asking).await.map_err(|error| unreachable(&error))?
    }
}
