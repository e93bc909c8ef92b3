use sha2::{Digest as _, Sha256};
use tower::ServiceExt as _;

use super::*;

async fn send(router: &Router, host: &str, line: &str, body: &'static str) -> Response {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path).header(HOST, host).header(CONTENT_TYPE, "a/b");
    router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap()
}

#[tokio::test]
async fn nodes_serve_what_the_host_has_verified() {
    let directory = tempfile::tempdir().unwrap();
    crate::record::tests::example(directory.path());
    let host = router(directory.path(), RegistryAccess::Push);
    let node = router(directory.path(), RegistryAccess::Pull);
    let digest = format!("sha256:{}", hex::encode(Sha256::digest("layer")));
    for (rest, status) in [("wrong", 400), ("yer", 201)] {
        let begun = send(&host, "localhost:1", "POST /v2/team/web/blobs/uploads/", "").await;
        let upload = begun.headers()[LOCATION].to_str().unwrap();
        assert_eq!(send(&host, "localhost:1", &format!("PATCH {upload}"), "la").await.headers()[RANGE], "0-1");
        assert_eq!(send(&host, "localhost:1", &format!("PUT {upload}?digest={digest}"), rest).await.status(), status);
    }
    let blob = send(&node, "localhost:1", &format!("GET /v2/other/blobs/{digest}"), "").await;
    assert_eq!(axum::body::to_bytes(blob.into_body(), 100).await.unwrap(), "layer");

    let pushed = send(&host, "localhost:1", "PUT /v2/team/web/manifests/v1", "{}").await;
    let pulled = send(&node, "localhost:1", "HEAD /v2/team/web/manifests/v1", "").await;
    assert_eq!(pulled.headers()[DIGEST], pushed.headers()[DIGEST]);
    assert_eq!(pulled.headers()[CONTENT_TYPE], "a/b");

    for (router, name, line, status) in [
        (&node, "localhost:1", "GET /v2/web/manifests/v1", 404),
        (&node, "localhost:1", "PUT /v2/web/manifests/v1", 403),
        (&host, "rebound.example:1", "PUT /v2/web/manifests/v1", 403),
        (&host, "localhost:1", "PUT /v2/../manifests/cluster.json", 400),
        (&host, "localhost:1", "GET /v2/web/blobs/sha256:..", 400),
    ] {
        assert_eq!(send(router, name, line, "{}").await.status(), status, "{line}");
    }
}

#[tokio::test]
async fn the_host_admits_only_the_owners_and_root() {
    let directory = tempfile::tempdir().unwrap();
    crate::record::tests::example(directory.path());

    for (user, expected) in [(Some(0), [201, 200]), (Some(7), [201, 200]), (Some(8), [403; 2]), (None, [403; 2])] {
        let host = router(directory.path(), RegistryAccess::of_user(user, &[Some(7), None]));
        let pushed = send(&host, "localhost:1", "PUT /v2/web/manifests/v1", "{}").await;
        let pulled = send(&host, "localhost:1", "GET /v2/web/manifests/v1", "").await;
        assert_eq!([pushed.status(), pulled.status()], expected, "{user:?}");
    }
}

#[test]
fn pruning_keeps_the_newest_and_the_used_images_whole() {
    let directory = tempfile::tempdir().unwrap();
    let files = RegistryFiles::of(directory.path());
    let digest = |text: &str| format!("sha256:{}", hex::encode(Sha256::digest(text)));
    for (second, tag) in [(1, "old"), (2, "used"), (3, "new")] {
        let manifest = json!({"config": {"digest": digest(tag)}, "layers": [{"digest": digest("shared")}]});
        files.put_manifest("web", tag, "a/b", manifest.to_string().as_bytes()).unwrap();
        let pushed = std::time::UNIX_EPOCH + std::time::Duration::from_secs(second);
        std::fs::File::open(files.0.join("tags/web").join(tag)).unwrap().set_modified(pushed).unwrap();
    }
    let blobs = ["old", "used", "new", "shared", "of a push under way"].map(|text| files.blob(&digest(text)).unwrap());
    for blob in &blobs {
        std::fs::write(blob, "").unwrap();
    }

    files.prune(&["localhost:1/web:used".to_owned()]).unwrap();
    assert_eq!(files.tags("web").unwrap(), ["new", "used"]);
    assert_eq!(blobs.map(|blob| blob.exists()), [false, true, true, true, true]);
}
