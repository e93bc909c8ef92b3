//! Creates a namespace through one server and uses it at once through all, as Helm does behind a load balancer.

use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use serde_json::json;

use super::Clients;
use crate::api::SERVERS;
use crate::cluster::name_of;

const PAUSE: Duration = Duration::from_secs(20);

impl Clients {
    pub(super) async fn use_new_namespaces(&self, mut random: StdRng) {
        loop {
            let api = self.next_server(PAUSE, &mut random).await;
            let name = format!("new-{}", self.tick());
            let object = json!({ "metadata": { "name": name } });
            if api.send("POST", "/api/v1/namespaces", &object).await.is_err() {
                continue;
            }

            let path = format!("/api/v1/namespaces/{name}/configmaps?dryRun=All");
            let answers = join_all(self.servers.iter().map(|server| server.send("POST", &path, &object))).await;
            for (server, answer) in SERVERS.into_iter().zip(answers) {
                if answer.is_err_and(|failure| failure.is(404)) {
                    self.seen.borrow_mut().denied_namespaces.push((name_of(server), name.clone()));
                }
            }
        }
    }
}
