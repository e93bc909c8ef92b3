//! Creates a namespace through one server and uses it at once through all, as Helm does behind a load balancer.

use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use serde_json::json;

use super::Clients;

const PAUSE: Duration = Duration::from_secs(20);

impl Clients<'_> {
    pub(super) async fn use_new_namespaces(&self, mut random: StdRng) {
        loop {
            let api = self.next_server(PAUSE, &mut random).await;
            let name = format!("{}-new-{}", self.namespace, self.tick());
            let object = json!({ "metadata": { "name": name } });
            if api.send("POST", "/api/v1/namespaces", &object).await.is_err() {
                continue;
            }

            let path = format!("/api/v1/namespaces/{name}/configmaps?dryRun=All");
            let servers = self.cluster.servers();
            let answers =
                join_all(servers.iter().map(|server| self.cluster.api_of(server).send("POST", &path, &object))).await;
            for (server, answer) in servers.iter().zip(answers) {
                if answer.is_err_and(|failure| failure.is(404)) {
                    self.seen.borrow_mut().denied_namespaces.push((server.name.clone(), name.clone()));
                }
            }
        }
    }
}
