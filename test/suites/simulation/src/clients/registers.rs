//! Reads, lists, creates, replaces and deletes the objects of [`histories::client`].

use std::time::Duration;

use anyhow::{Result, ensure};
use histories::client::{self, Knowledge, Request};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::{Clients, revision_of};
use crate::api::{Api, ApiFailure};

const PAUSE: Duration = Duration::from_millis(800);

impl Clients<'_> {
    pub(super) async fn use_registers(&self, mut random: StdRng) {
        let mut knowledge = Knowledge::default();
        loop {
            let api = self.next_server(PAUSE, &mut random).await;
            let request = self.seen.borrow_mut().record.begin_any(&knowledge, random.random());
            self.send(api, &request, &mut knowledge).await;
        }
    }

    /// A write that was lost shows only in a later read.
    pub async fn read_all_registers(&self) -> Result<()> {
        for server in self.cluster.servers() {
            let request = self.seen.borrow_mut().record.begin_list();
            let code = self.send(self.cluster.api_of(server), &request, &mut Knowledge::default()).await;
            ensure!(code == Some(200), "{} answers the last list with {code:?}", server.name);
        }
        Ok(())
    }

    /// Gives the watchers an event after all others, and returns its revision.
    pub async fn write_last(&self) -> Result<u64> {
        let api = self.cluster.api_of(&self.cluster.servers()[0]);
        Ok(revision_of(&api.send("POST", &self.maps(), &client::object("last", 0, None)).await?))
    }

    /// Returns the status of the response.
    async fn send(&self, api: &Api, request: &Request, knowledge: &mut Knowledge) -> Option<u16> {
        let path = self.maps() + &request.suffix;
        let answer = match request.method {
            "GET" => api.get(&path).await,
            method => api.send(method, &path, &request.body).await,
        };
        let response = match answer {
            Ok(body) => Some((200, body)),
            Err(ApiFailure::Status { code, message }) => Some((code, message.into())),
            Err(ApiFailure::NoAnswer(_)) => None,
        };

        let code = response.as_ref().map(|(code, _)| *code);
        self.seen.borrow_mut().record.end(request, response, knowledge);
        code
    }
}
