//! Backups in a bucket: the drill, `coracle status`, and faults of the bucket.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::path::Path;

use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::running::{CONFIG, NO_AGENT, NO_SCHEDULER, Server, coracle, get, until};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A directory with a configuration file and a recovery key.
struct Machine(TempDir);

impl Machine {
    fn with(config: &str) -> Self {
        let machine = Self(TempDir::new().unwrap());
        std::fs::write(machine.path().join(CONFIG), config).unwrap();
        std::fs::create_dir(machine.path().join("tmp")).unwrap();
        machine
    }

    fn for_bucket(bucket: &bucket::Server, more: &str) -> Self {
        let machine = Self::with("");
        let mut keygen = coracle(machine.path(), &["snapshot", "keygen", "recovery.key"]);
        let recipient = String::from_utf8(keygen.output().unwrap().stdout).unwrap();
        std::fs::write(machine.path().join(CONFIG), bucket.settings("one") + &recipient + more).unwrap();
        machine
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    async fn start(&self, data: &Path) -> (Server, client::Client) {
        let mut server = Server::start(self.path(), data);
        let client = server.client(self.path()).await;
        (server, client)
    }

    /// Whether it succeeded, its output, and its errors.
    fn run(&self, line: &str) -> (bool, String, String) {
        let mut command = coracle(self.path(), &line.split(' ').collect::<Vec<_>>());
        let output = command.arg("--kubeconfig=kubeconfig").env("TMPDIR", self.path().join("tmp")).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    fn succeeds(&self, line: &str) -> String {
        let (is_ok, output, errors) = self.run(line);
        assert!(is_ok, "{line}: {errors}");
        output
    }

    fn fails(&self, line: &str, why: &str) {
        let (is_ok, _, errors) = self.run(line);
        assert!(!is_ok && errors.contains(why), "{line}: {errors}");
    }

    fn drill(&self, more: &str) -> Value {
        let (is_ok, output, errors) =
            self.run(format!("snapshot drill --recovery-key=recovery.key -o json {more}").trim());
        let report: Value = serde_json::from_str(&output).expect(&errors);
        assert_eq!(report["ok"], is_ok, "{report}");
        assert_eq!(std::fs::read_dir(self.path().join("tmp")).unwrap().count(), 0, "the scratch directory is left");
        report
    }
}

/// Returns the revision of the write.
async fn create(client: &client::Client, name: &str) -> u64 {
    let created =
        client::raw::send(client, "POST", CONFIG_MAPS, &json!({ "metadata": { "name": name } })).await.unwrap();
    created["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_drill_changes_nothing_and_a_second_line_is_reported() {
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    bucket.state().requires_checksums = true;
    let production = Machine::for_bucket(&bucket, "log-archive: true\nlog-archive-interval: 200ms\n");
    let (server, client) = production.start(&production.path().join("data")).await;
    let revision = create(&client, "before").await;
    until("the write is archived", async || production.drill("")["revision"].as_u64() >= Some(revision)).await;
    assert!(production.succeeds("status").contains("The backups in s3://backups/one reach 2"));
    production.fails("snapshot drill --recovery-key=recovery.key --keep=data", "is not empty");
    drop(server);

    bucket.state().requests.clear();
    let report = production.drill("--keep=kept");
    assert!(report["problems"] == json!([]) && report["objects"].as_u64() > Some(10), "{report}");
    report["time"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let methods: HashSet<Method> = bucket.state().requests.iter().map(|(method, _)| method.clone()).collect();
    assert_eq!(methods, HashSet::from([Method::GET]));

    // Somebody starts the result with production's settings.
    let spare = Machine::with(&std::fs::read_to_string(production.path().join(CONFIG)).unwrap());
    let rehearsal = spare.start(&production.path().join("kept")).await;
    spare.succeeds("snapshot save");
    assert!(spare.succeeds("status").contains("is a rehearsal"));
    assert!(bucket.state().requests.iter().all(|(method, _)| method == Method::GET));
    drop(rehearsal);

    // Without its mark, it is a second cluster.
    std::fs::remove_file(production.path().join("kept/rehearsal")).unwrap();
    let (_server, client) = production.start(&production.path().join("data")).await;
    let revision = create(&client, "only-in-production").await;
    until("the write is archived", async || production.drill("")["revision"].as_u64() >= Some(revision)).await;
    let (_spare, of_spare) = spare.start(&production.path().join("kept")).await;
    get(&of_spare, &format!("{CONFIG_MAPS}/before")).await.unwrap();
    until("production sees the second line", async || production.run("status").2.contains("second cluster")).await;
    let export = "snapshot export --to=latest --recovery-key=recovery.key -n default";
    production.fails(export, "has the backups of several clusters");
    assert_eq!(production.drill("")["ok"], false);
    until("there is an Event", async || get(&client, "/api/v1/events").await.unwrap().contains("BackupLineConflict"))
        .await;

    let choice = format!("recover --version {}", report["line"].as_str().unwrap());
    assert!(production.run("recover -d data").1.contains(&choice));
    production.succeeds(&format!("{choice} -d data --yes"));
    assert!(production.succeeds(export).contains("only-in-production"));
    production.succeeds(&format!("snapshot choose {}", report["line"].as_str().unwrap()));
    assert!(production.succeeds(export).contains("only-in-production"));
    production.succeeds("status");
    spare.fails("status", "were chosen instead");
}

#[tokio::test]
async fn a_deleted_namespace_returns_with_the_owners_of_its_objects() {
    const SHOP: &str = "/api/v1/namespaces/shop";
    let machine = Machine::with("volume-backups: true\n");
    let mut server = Server::start_with(machine.path(), &machine.path().join("data"), &[NO_AGENT, NO_SCHEDULER]);
    let client = server.client(machine.path()).await;
    let post = async |path: &str, metadata: Value| {
        client::raw::send(&client, "POST", path, &json!({"metadata": metadata})).await.unwrap()
    };
    volume_api::keys::get_or_create(&client).await.unwrap();
    until("a snapshot has the key of the volumes", async || machine.succeeds("snapshot ls").contains("snapshot-"))
        .await;

    post("/api/v1/namespaces", json!({"name": "shop", "labels": {"team": "sales"}})).await;
    let uid = post(&format!("{SHOP}/configmaps"), json!({"name": "db"})).await["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "db", "uid": uid, "controller": true});
    post(&format!("{SHOP}/secrets"), json!({"name": "password", "ownerReferences": [owner]})).await;
    machine.succeeds("snapshot save");
    client::raw::send(&client, "DELETE", SHOP, &json!({})).await.unwrap();
    until("the namespace is gone", async || !get(&client, "/api/v1/namespaces").await.unwrap().contains("sales")).await;
    machine.succeeds("snapshot save");

    machine.fails("recover -d data -n other --yes", "no snapshot has the namespace");
    machine.fails("recover -d data -n shop", "only --yes confirms");
    assert!(machine.succeeds("recover -d data -n shop --yes").contains("Secret shop/password"));
    let metadata = async |path: &str| {
        serde_json::from_str::<Value>(&get(&client, &format!("{SHOP}{path}")).await.unwrap()).unwrap()["metadata"]
            .take()
    };
    assert_eq!(
        metadata("/secrets/password").await["ownerReferences"][0]["uid"],
        metadata("/configmaps/db").await["uid"]
    );
    assert_eq!(metadata("").await["labels"]["team"], "sales");
    assert!(machine.succeeds("recover -d data -n shop").contains("Nothing of that state is missing"));
}

#[tokio::test]
async fn uploads_outlast_an_outage_a_restart_and_damage() {
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let machine = Machine::for_bucket(&bucket, "etcd-s3-retention: 1\n");
    {
        let mut state = bucket.state();
        state.refuses_deletions = true;
        for key in ["one/old-h1-1.age", "one/old-h1-1.json"] {
            state.objects.insert(key.to_owned(), bucket::Object::new("x"));
            state.unreadable.insert(key.to_owned());
        }
    }
    let (server, _) = machine.start(&machine.path().join("data")).await;
    machine.fails("status", "has no snapshot of this cluster");
    bucket.state().is_down = true;
    machine.fails("snapshot save --name=by-hand", "the server keeps trying");
    machine.fails("status", "a restore from the bucket is not safe");
    drop(server);
    bucket.state().is_down = false;
    let _running = machine.start(&machine.path().join("data")).await;
    until("the snapshot is uploaded", async || machine.run("status").0).await;
    assert!(machine.succeeds("snapshot ls").contains("its description cannot be read: InvalidObjectState"));

    let newest = |prefix: &str| {
        let state = bucket.state();
        state.objects.keys().rfind(|key| key.starts_with(prefix) && key.ends_with(".age")).unwrap().clone()
    };
    let key = newest("one/by-hand-");
    assert_eq!(machine.drill(key.trim_start_matches("one/"))["ok"], true, "a name with its ending");
    bucket.state().objects.get_mut(&key).unwrap().bytes.truncate(1000);
    assert!(machine.succeeds("snapshot ls").contains("it has 1000 bytes instead of"));
    until("the server has replaced it", async || machine.run("status").0).await;
    assert_eq!(machine.drill("")["problems"], json!([]));

    // Only a download shows this.
    let key = newest("one/snapshot-");
    bucket.state().unreadable.insert(key.clone());
    machine.fails("status", &key);
    until("the server has replaced it", async || machine.run("status").0).await;
    assert_eq!(machine.drill("")["problems"], json!([]));
}

#[tokio::test]
async fn a_server_that_joins_a_restored_cluster_learns_its_timeline() {
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let first = Machine::for_bucket(&bucket, "");
    let data = first.path().join("data");
    let config = std::fs::read_to_string(first.path().join(CONFIG)).unwrap();
    let (server, _) = first.start(&data).await;
    first.succeeds("snapshot save");
    drop(server);
    let old = u64::from_str_radix(first.drill("")["line"].as_str().unwrap(), 16).unwrap();
    first.succeeds("snapshot restore --to=latest --recovery-key=recovery.key --data-dir=data");
    let (server, client) = first.start(&data).await;

    let token = std::fs::read_to_string(data.join("server/token")).unwrap();
    let joining = format!("node-name: second\nserver: https://127.0.0.1:{}\ntoken: '{}'\n", server.port, token.trim());
    let second = Machine::with(&(config + &joining));
    let _running = second.start(&second.path().join("data")).await;
    let revision = create(&client, "after-the-restore").await;
    second.succeeds("snapshot save");
    assert!(first.drill("")["revision"].as_u64() >= Some(revision));
    let earlier = || raft::offline::owner(&second.path().join("data/server/db")).unwrap().unwrap().earlier;
    until("its directory has the earlier ID", async || earlier() == [old]).await;
}
