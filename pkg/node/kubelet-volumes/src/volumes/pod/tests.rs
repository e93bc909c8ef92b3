use super::super::Directories;
use super::super::spec::ClaimError;
use super::*;

#[test]
fn troubles_are_told_as_upstream_does() {
    let volume_errors = BTreeMap::from([
        (
            "a",
            VolumeNotReady::Failed(VolumeMessage { step: FailedStep::MapPodDevice, text: "x".into(), is_early: false }),
        ),
        ("b", VolumeNotReady::Unprocessed(ResolveError::Claim { claim: "n/b".into(), source: ClaimError::Unbound })),
        ("c", VolumeNotReady::Unprocessed(ResolveError::NotOwned { claim: "n/c".into(), pod: "n/p".into() })),
    ]);
    let all = "Unable to attach or mount volumes: unmounted volumes=[a b c], unattached volumes=[], \
               failed to process volumes=[b c]: error processing PVC n/b: PVC is not bound; \
               PVC n/c was not created for pod n/p (pod is not owner)";
    let told: Vec<(&str, String)> =
        tell(volume_errors).0.into_iter().map(|message| (message.step.reason(), message.text)).collect();
    assert_eq!(told, [("FailedMapVolume", "x".to_owned()), ("FailedMount", all.to_owned())]);
}

#[test]
fn drivers_may_name_the_directory_by_a_link() {
    let root = tempfile::tempdir().expect("a directory");
    let root = root.path().canonicalize().expect("a path");
    let kubelet = root.join("kubelet");
    let link = root.join("usual");
    let other = root.join("other");
    std::fs::create_dir_all(kubelet.join("plugins")).expect("a directory");
    std::fs::create_dir(&other).expect("a directory");
    std::os::unix::fs::symlink(&kubelet, &link).expect("a link");
    let found = [&root, &kubelet, &link, &link.join("plugins"), &other, &root.join("missing")]
        .map(|path| is_ours(path, &kubelet.join("pods")));
    assert_eq!(found, [true, true, true, true, false, false]);
}

#[tokio::test]
async fn a_hanging_thread_holds_up_the_end_of_its_pod_alone() {
    let root = tempfile::tempdir().expect("a directory");
    let plugins = Plugins::new(Directories::new(root.path()));
    let mut volumes = PodVolumes::default();
    for uid in ["u", "other"] {
        std::fs::create_dir_all(plugins.directories.volume(uid, "empty-dir", "v")).expect("a directory");
    }
    let (let_go, held) = std::sync::mpsc::channel::<()>();
    let threads = volumes.threads.clone();
    let hanging = tokio::spawn(async move {
        threads.run(move || held.recv().map_err(|error| VolumeError::Refused(error.to_string()))).await
    });
    tokio::task::yield_now().await;
    PodVolumes::default().tear_down(&plugins, "other", TearDownScope::All).await.expect("removed");
    assert!(!plugins.directories.pod("other").exists());
    let mut end = std::pin::pin!(volumes.tear_down(&plugins, "u", TearDownScope::All));
    assert!(futures::poll!(&mut end).is_pending());
    assert!(plugins.directories.pod("u").exists());
    let_go.send(()).expect("it waits");
    hanging.await.expect("no panic").expect("done");
    end.await.expect("removed");
    assert!(!plugins.directories.pod("u").exists());
}

#[tokio::test]
async fn a_pod_that_may_start_again_keeps_its_scratch_space() {
    let root = tempfile::tempdir().expect("a directory");
    let plugins = Plugins::new(Directories::new(root.path()));
    let scratch = plugins.directories.volume("u", "empty-dir", "v");
    let local = plugins.directories.volume("u", "local-volume", "pv");
    std::fs::create_dir_all(&scratch).expect("a directory");
    std::fs::create_dir_all(&local).expect("a directory");
    let mut volumes = PodVolumes::default();
    volumes.tear_down(&plugins, "u", TearDownScope::Shared).await.expect("let go");
    assert!(scratch.exists() && !local.exists());
    for _ in 0..2 {
        volumes.tear_down(&plugins, "u", TearDownScope::All).await.expect("removed");
    }
    volumes.tear_down(&plugins, "", TearDownScope::All).await.expect("nothing");
    assert!(!plugins.directories.pod("u").exists() && plugins.directories.all_pods().exists());
}
