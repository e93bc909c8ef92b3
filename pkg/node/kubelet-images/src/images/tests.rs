//! Pods and their pulls, against a runtime whose pulls end when the test says so. The clock is paused.

use cri::containerd::Lease;
use cri::fake::Fake;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::*;

#[derive(Default)]
struct Runtime {
    store: Fake,
    /// Running pulls are its receivers.
    finish: watch::Sender<()>,
}

#[async_trait::async_trait]
impl ImageService for Runtime {
    async fn list_images(&self) -> Result<Vec<v1::Image>, cri::Error> {
        self.store.list_images().await
    }
    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>, cri::Error> {
        self.store.image_status(image).await
    }
    async fn pull_image(
        &self,
        image: &str,
        auth: Option<v1::AuthConfig>,
        _: Option<v1::PodSandboxConfig>,
        _: Option<&Lease>,
    ) -> Result<String, cri::Error> {
        if image.contains("private") && auth.is_none() {
            return Err(cri::Error::NotFound("401".to_owned()));
        }
        self.finish.subscribe().changed().await.expect("a sender");
        self.store.pull_image(image, None, None, None).await
    }
    async fn remove_image(&self, image: &str) -> Result<(), cri::Error> {
        self.store.remove_image(image).await
    }
    async fn image_fs_info(&self) -> Result<Vec<v1::FilesystemUsage>, cri::Error> {
        self.store.image_fs_info().await
    }
}

#[derive(Default)]
struct Wakes(Mutex<usize>);

impl PullObserver for Wakes {
    fn pulling(&self, _: &str) {}
    fn progressed(&self, _: &str, _: &PullProgress) {}
    fn pulled(&self, _: &str, _: Duration, _: u64) {}
    fn present(&self, _: &str) {}
    fn failed(&self, _: &str, _: &str) {}
    fn backing_off(&self, _: &str) {}
    fn wake(&self) {
        *self.0.lock() += 1;
    }
}

struct Node {
    runtime: Arc<Runtime>,
    images: Arc<ImageManager>,
    wakes: Arc<Wakes>,
    _root: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let runtime = Arc::new(Runtime::default());
        Self {
            images: ImageManager::new(runtime.clone(), root.path(), ImageSources::default()),
            runtime,
            wakes: Arc::default(),
            _root: root,
        }
    }

    /// Only the pod `owner` has a pull secret.
    async fn ask(&self, uid: &str, image: &str) -> String {
        let pod = json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": "c", "image": image}]}});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        let mut keyring = Keyring::default();
        if uid == "owner" {
            let data = [(".dockercfg".to_owned(), ByteString(br#"{"docker.io": {"auth": "dTpw"}}"#.to_vec()))];
            keyring.add_secret(&Secret {
                metadata: pod.metadata.clone(),
                data: Some(data.into()),
                ..Secret::default()
            });
        }
        let observer: Arc<dyn PullObserver> = self.wakes.clone();
        let outcome =
            self.images.ensure(&pod, &pod.pod_spec().containers[0], &keyring, &Default::default(), &observer).await;
        self.running_pulls().await;
        match outcome {
            ImageOutcome::Present(_) => "present".to_owned(),
            ImageOutcome::Pulling => "pulling".to_owned(),
            ImageOutcome::Failed(why) => why.reason,
        }
    }

    /// Lets all tasks come to rest first.
    async fn running_pulls(&self) -> usize {
        tokio::time::sleep(Duration::from_secs(11)).await;
        self.runtime.finish.receiver_count()
    }

    async fn finish_pulls(&self) -> usize {
        self.runtime.finish.send_replace(());
        self.running_pulls().await
    }

    async fn import(&self, image: &str) {
        self.runtime.store.add_image(image);
        self.images.changes.send_replace(());
        self.running_pulls().await;
    }
}

#[tokio::test(start_paused = true)]
async fn pods_share_a_pull_that_ends_with_the_last_of_them() {
    let node = Node::new();
    node.ask("a", "app:1").await;
    node.ask("b", "docker.io/library/app:1").await;
    assert_eq!(node.running_pulls().await, 1);
    node.images.forget("a");
    assert_eq!(node.running_pulls().await, 1);
    node.import("app:2").await;
    assert_eq!(node.ask("b", "app:2").await, "present");
    assert_eq!(node.running_pulls().await, 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_images_hold_back_no_other() {
    let node = Node::new();
    for number in 0..20 {
        node.ask(&number.to_string(), &format!("app:{number}")).await;
    }
    assert_eq!(node.running_pulls().await, 20);
}

#[tokio::test(start_paused = true)]
async fn a_late_pod_with_the_policy_always_asks_for_the_tag_again() {
    let node = Node::new();
    node.ask("early", "app").await;
    node.ask("late", "app").await;
    assert_eq!(node.finish_pulls().await, 1);
    assert_eq!([node.ask("early", "app").await, node.ask("late", "app").await], ["present", "pulling"]);
    assert_eq!(node.finish_pulls().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_pod_without_the_login_gains_nothing_from_a_finished_or_cancelled_pull() {
    for is_cancelled in [false, true] {
        let node = Node::new();
        node.ask("owner", "private:1").await;
        node.ask("stranger", "private:1").await;
        assert_eq!(node.ask("stranger", "private:1").await, reason::IMAGE_PULL);
        node.import("private:1").await;
        assert_ne!(node.ask("second", "private:1").await, "present");
        if is_cancelled {
            node.images.forget("owner");
            node.running_pulls().await;
        }
        node.finish_pulls().await;
        assert_ne!(node.ask("third", "private:1").await, "present");
        assert_eq!(node.ask("owner", "private:1").await == "present", !is_cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_pull_does_not_lock_a_later_import() {
    let node = Node::new();
    node.ask("owner", "private:1").await;
    node.images.forget("owner");
    node.running_pulls().await;
    node.import("private:1").await;
    assert_eq!(node.ask("other", "private:1").await, "present");
}

#[tokio::test(start_paused = true)]
async fn an_import_wakes_pods_and_no_registry_is_asked_for_own_images() {
    for (wanted, imported, pulls) in [
        ("stalled:1", "stalled:1", 1),
        ("coracle.invalid/new", "coracle.invalid/new:latest", 0),
        ("docker.io/coracle/web:v1", "coracle.invalid/web:v1", 0),
    ] {
        let node = Node::new();
        node.ask("a", wanted).await;
        node.ask("a", wanted).await;
        assert_eq!(node.running_pulls().await, pulls, "{wanted}");
        *node.wakes.0.lock() = 0;
        node.import("unrelated:1").await;
        node.import(imported).await;
        assert_eq!(*node.wakes.0.lock(), 1, "{wanted}");
        assert_eq!(node.ask("a", wanted).await, "present");
    }
}
