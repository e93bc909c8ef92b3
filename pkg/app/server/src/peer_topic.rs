//! Questions between servers, as JSON over the store's connections. They need no quorum.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use storage::{Answerer, Member, Storage};

#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    #[error("it does not answer")]
    Silent,
    /// It does not know the topic, which is newer than its release.
    #[error("it runs an earlier version of Coracle")]
    Earlier,
}

/// The prefix of one part's messages. A server answers an unknown one with an error.
#[derive(Clone, Copy)]
pub struct PeerTopic(pub &'static [u8]);

impl PeerTopic {
    /// `others` gets the messages of other topics.
    pub fn answerer<Q: DeserializeOwned, A: Serialize + 'static>(
        self,
        others: Answerer,
        answer: impl Fn(Q) -> BoxFuture<'static, A> + Send + Sync + 'static,
    ) -> Answerer {
        Arc::new(move |message| {
            let Some(Ok(question)) = message.strip_prefix(self.0).map(apimachinery::json::from_slice) else {
                return others(message);
            };
            let answering = answer(question);
            Box::pin(async move { json!({"Ok": answering.await}).to_string().into() })
        })
    }

    pub async fn ask<A: DeserializeOwned>(
        self,
        storage: &Storage,
        member: &Member,
        question: &impl Serialize,
        limit: Duration,
    ) -> Result<A, NoAnswer> {
        if !member.reachable() && member.id != storage.node_id() {
            return Err(NoAnswer::Silent);
        }

        let asking = storage.ask(member.id, [self.0, json!(question).to_string().as_bytes()].concat().into());
        let Ok(Ok(answer)) = tokio::time::timeout(limit, asking).await else { return Err(NoAnswer::Silent) };
        match apimachinery::json::from_slice::<Result<_, String>>(&answer) {
            Ok(Ok(report)) => Ok(report),
            _ => Err(NoAnswer::Earlier),
        }
    }
}

/// All servers by name. The store of a single server may not have its name.
pub async fn members(storage: &Storage, own_name: &str) -> Vec<Member> {
    named(storage.members().await, storage, own_name)
}

/// Like [`members`], with the view of the majority if this server is out of touch with it.
pub async fn members_by_majority(storage: &Storage, own_name: &str) -> Vec<Member> {
    named(storage.members_by_majority().await, storage, own_name)
}

fn named(mut members: Vec<Member>, storage: &Storage, own_name: &str) -> Vec<Member> {
    for own in members.iter_mut().filter(|member| member.id == storage.node_id()) {
        own_name.clone_into(&mut own.name);
    }
    members.sort_by(|left, right| left.name.cmp(&right.name));
    members
}
