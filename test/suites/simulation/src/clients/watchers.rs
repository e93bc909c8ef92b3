//! Watches the registers, and continues each watch on another server.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use futures::StreamExt as _;
use histories::client::{LABEL, value_of};
use histories::watch::{Change, Event, Watcher};
use rand::rngs::StdRng;
use tokio::time::timeout;

use super::{Clients, revision_of};
use crate::api::{Answer, Api, ApiFailure};

const PAUSE: Duration = Duration::from_secs(2);
const SECONDS: u64 = 10;
/// A server that has lost its power does not end the watch.
const LIMIT: Duration = Duration::from_secs(SECONDS + 2);

impl Clients<'_> {
    /// After 410, a client has to list again. It then counts as another watcher.
    pub(super) async fn follow_registers(&self, number: usize, mut random: StdRng) {
        let mut position = self.add_watcher(number, self.first_revision);
        loop {
            let api = self.next_server(PAUSE, &mut random).await;
            if matches!(timeout(LIMIT, self.watch_once(api, position)).await, Ok(Err(failure)) if failure.is(410))
                && let Ok(list) = api.get(&self.maps()).await
            {
                position = self.add_watcher(number, revision_of(&list));
            }
        }
    }

    fn add_watcher(&self, number: usize, from: u64) -> usize {
        let watchers = &mut self.seen.borrow_mut().watchers;
        watchers.push(Watcher { name: format!("watcher {number} from {from}"), from, until: from, events: Vec::new() });
        watchers.len() - 1
    }

    async fn watch_once(&self, api: &Api, position: usize) -> Answer<()> {
        let from = self.seen.borrow().watchers[position].until;
        let options = format!("labelSelector={LABEL}&allowWatchBookmarks=true&timeoutSeconds={SECONDS}");
        let lines = api.watch(&format!("{}?watch=1&resourceVersion={from}&{options}", self.maps())).await?;
        tokio::pin!(lines);

        while let Some(Ok(line)) = lines.next().await {
            // A connection may end within a line.
            let Ok(event) = apimachinery::tree::parse_text(&line) else { break };
            let map = &event["object"];
            let change = Change::named(event.str_at("type"));
            if change.is_none() && event["type"] != "BOOKMARK" {
                return Err(ApiFailure::Status { code: map.i64_at("code").expect("an error") as u16, message: line });
            }

            let revision = revision_of(map);
            let watcher = &mut self.seen.borrow_mut().watchers[position];
            watcher.until = revision;
            watcher.events.extend(change.map(|change| Event {
                change,
                object: map.name().into(),
                revision,
                value: value_of(map).expect("a value"),
            }));
        }
        Ok(())
    }
}
