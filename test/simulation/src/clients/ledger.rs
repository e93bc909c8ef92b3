//! Creates Secrets that nobody deletes. They also pass through each rotation of the key.

use std::time::Duration;

use rand::rngs::StdRng;
use serde_json::json;

use super::Clients;

pub const LEDGER: &str = "/api/v1/namespaces/clients/secrets";
const PAUSE: Duration = Duration::from_secs(3);

impl Clients {
    pub(super) async fn keep_ledger(&self, mut random: StdRng) {
        loop {
            let api = self.next_server(PAUSE, &mut random).await;
            let name = format!("entry-{}", self.tick());
            let secret = json!({ "metadata": { "name": name }, "stringData": { "name": name } });
            if api.send("POST", LEDGER, &secret).await.is_ok() {
                self.seen.borrow_mut().ledger.push(name);
            }
        }
    }
}
