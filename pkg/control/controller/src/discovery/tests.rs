//! Kinds that appear, disappear and do not respond, on a server that learns of them a moment later than we do.

use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use super::*;
use crate::fake::{DEFINITIONS, Fake, SERVICES};

const PATIENCE: Duration = Duration::from_secs(10);

fn plurals(served: &ServedResources) -> Vec<String> {
    let custom = served.now().resources.iter().filter(|resource| resource.group.ends_with("example.com"));
    custom.map(|resource| format!("{}/{}", resource.version, resource.plural)).collect()
}

#[tokio::test(start_paused = true)]
async fn kinds_are_known_soon_although_the_server_is_late() {
    let fake = Fake::new();
    let context = fake.context();
    let mut served = ServedResources::new(&context).await.unwrap();
    assert!(plurals(&served).is_empty());
    fake.define("things", "example.com");
    let late = fake.clone();
    tokio::spawn(async move {
        sleep(Duration::from_secs(2)).await;
        late.serve("example.com", "v1", "things", "Thing");
    });
    timeout(PATIENCE, served.changed()).await.expect("it comes");
    assert_eq!(plurals(&served), ["v1/things"]);
    assert!(served.is_defined("example.com", "things") && !served.is_defined("example.com", "others"));

    // Its version changes.
    fake.unserve("things");
    fake.serve("example.com", "v2", "things", "Thing");
    fake.define("things", "example.com");
    timeout(PATIENCE, served.changed()).await.expect("it changes");
    assert_eq!(plurals(&served), ["v2/things"]);

    fake.unserve("things");
    fake.remove(DEFINITIONS, "/things.example.com");
    timeout(PATIENCE, served.changed()).await.expect("it goes");
    assert!(plurals(&served).is_empty() && !served.is_defined("example.com", "things"));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_does_not_answer_is_taken_to_be_as_it_was() {
    let fake = Fake::new();
    fake.serve("down.example.com", "v1", "flunders", "Flunder");
    let context = fake.context();
    let mut served = ServedResources::new(&context).await.unwrap();
    fake.answers("down.example.com", false);
    fake.put(SERVICES, json!({ "metadata": { "name": "v1.down.example.com" } }));
    fake.serve("example.com", "v1", "things", "Thing");
    timeout(PATIENCE, served.changed()).await.expect("the others go on");
    assert_eq!(plurals(&served), ["v1/flunders", "v1/things"]);
    let failure = "stale GroupVersion discovery: down.example.com/v1";
    assert_eq!(served.now().failed, [("down.example.com/v1".to_owned(), failure.to_owned())]);

    // The server is back without the kind, and no event says so.
    fake.unserve("flunders");
    timeout(Duration::from_secs(70), served.changed()).await.expect("it is asked again");
    assert_eq!(plurals(&served), ["v1/things"]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_asked_while_nothing_changes() {
    let fake = Fake::new();
    let context = fake.context();
    let mut served = ServedResources::new(&context).await.unwrap();
    assert!(timeout(Duration::from_secs(10), served.changed()).await.is_err());
    let before = fake.discoveries();
    assert!(timeout(Duration::from_secs(200), served.changed()).await.is_err());
    assert_eq!(fake.discoveries(), before);
}

#[tokio::test]
async fn the_first_version_that_has_a_resource_is_the_preferred_one() {
    let fake = Fake::new();
    for (version, plural) in [("v2", "new"), ("v2", "both"), ("v1", "both"), ("v1", "old")] {
        fake.serve("example.com", version, plural, "Thing");
    }
    let context = fake.context();
    let found = discover(&context.client).await.unwrap();
    let versions = ["new", "both", "old"].map(|plural| found.find("example.com", plural).unwrap().version.as_str());
    assert_eq!(versions, ["v2", "v2", "v1"]);
}
