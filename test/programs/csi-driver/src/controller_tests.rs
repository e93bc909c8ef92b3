use csi::v1::controller_server::Controller as _;
use csi::v1::volume_capability::{AccessMode, BlockVolume, MountVolume};
use tonic::Code;

use super::*;

fn driver(state: &std::path::Path) -> Controller {
    let store = |name: &str| Store::open(&state.join(name)).unwrap();
    Controller { calls: Arc::new(Calls::new(state)), volumes: store("volumes"), snapshots: store("snapshots") }
}

fn capability(is_device: bool, mode: Mode) -> v1::VolumeCapability {
    let access_type =
        if is_device { AccessType::Block(BlockVolume {}) } else { AccessType::Mount(MountVolume::default()) };
    v1::VolumeCapability { access_type: Some(access_type), access_mode: Some(AccessMode { mode: mode as i32 }) }
}

async fn make(driver: &Controller, name: &str, required_bytes: i64, from: Option<From>) -> Result<String, Code> {
    let request = v1::CreateVolumeRequest {
        name: name.into(),
        capacity_range: Some(v1::CapacityRange { required_bytes, limit_bytes: 0 }),
        volume_capabilities: vec![capability(false, Mode::SingleNodeWriter)],
        volume_content_source: from.map(|from| v1::VolumeContentSource { r#type: Some(from) }),
        ..Default::default()
    };
    let answer = driver.create_volume(Request::new(request)).await.map_err(|status| status.code())?;
    Ok(answer.into_inner().volume.unwrap().volume_id)
}

async fn attach(driver: &Controller, volume_id: &str, node_id: &str, mode: Mode) -> Result<(), Code> {
    let request = v1::ControllerPublishVolumeRequest {
        volume_id: volume_id.into(),
        node_id: node_id.into(),
        volume_capability: Some(capability(false, mode)),
        ..Default::default()
    };
    let answer = driver.controller_publish_volume(Request::new(request)).await.map_err(|status| status.code())?;
    assert_eq!(answer.into_inner().publish_context[ATTACHED_TO], node_id);
    Ok(())
}

async fn remove(driver: &Controller, volume_id: &str) -> Result<(), Code> {
    let request = v1::DeleteVolumeRequest { volume_id: volume_id.into(), ..Default::default() };
    driver.delete_volume(Request::new(request)).await.map(drop).map_err(|status| status.code())
}

#[tokio::test]
async fn what_is_asked_for_twice_is_there_once() {
    let state = tempfile::tempdir().unwrap();
    let driver = driver(state.path());
    let id = make(&driver, "a", 2 << 20, None).await.unwrap();
    assert_eq!(make(&driver, "a", 2 << 20, None).await.as_ref(), Ok(&id));
    assert_eq!(make(&driver, "a", 3 << 20, None).await, Err(Code::AlreadyExists));
    assert_eq!(make(&driver, "", 1, None).await, Err(Code::InvalidArgument));
    assert_eq!(make(&driver, "b", i64::MAX, None).await, Err(Code::OutOfRange));
    for _ in 0..2 {
        assert_eq!(remove(&driver, &id).await, Ok(()));
    }
    assert!(driver.volumes.all().is_empty());
}

#[tokio::test]
async fn a_volume_for_one_node_is_on_one() {
    let state = tempfile::tempdir().unwrap();
    let driver = driver(state.path());
    let id = make(&driver, "a", 0, None).await.unwrap();
    let one = Mode::SingleNodeWriter;
    assert_eq!(attach(&driver, "none", "n", one).await, Err(Code::NotFound));
    for _ in 0..2 {
        assert_eq!(attach(&driver, &id, "n", one).await, Ok(()));
    }
    assert_eq!(attach(&driver, &id, "m", one).await, Err(Code::FailedPrecondition));
    assert_eq!(attach(&driver, &id, "m", Mode::MultiNodeMultiWriter).await, Ok(()));
    assert_eq!(remove(&driver, &id).await, Err(Code::FailedPrecondition));
    for node in ["n", "m", "n"] {
        let request =
            v1::ControllerUnpublishVolumeRequest { volume_id: id.clone(), node_id: node.into(), ..Default::default() };
        driver.controller_unpublish_volume(Request::new(request)).await.unwrap();
    }
    assert_eq!(remove(&driver, &id).await, Ok(()));
}

#[tokio::test]
async fn a_snapshot_keeps_what_was_there() {
    let state = tempfile::tempdir().unwrap();
    let driver = driver(state.path());
    let id = make(&driver, "a", 0, None).await.unwrap();
    let file = |id: &str| driver.volumes.files(id).unwrap().join("file");
    std::fs::write(file(&id), "old").unwrap();
    let snap = |source: &str| {
        let request =
            v1::CreateSnapshotRequest { source_volume_id: source.into(), name: "s".into(), ..Default::default() };
        driver.create_snapshot(Request::new(request))
    };
    for _ in 0..2 {
        assert!(snap(&id).await.unwrap().into_inner().snapshot.unwrap().ready_to_use);
    }
    assert_eq!(snap("other").await.unwrap_err().code(), Code::AlreadyExists);
    std::fs::write(file(&id), "new").unwrap();
    let from = |id: &str| From::Snapshot(v1::volume_content_source::SnapshotSource { snapshot_id: id.into() });
    let restored = make(&driver, "b", 0, Some(from("s"))).await.unwrap();
    let copied = From::Volume(v1::volume_content_source::VolumeSource { volume_id: id.clone() });
    let copied = make(&driver, "c", 0, Some(copied)).await.unwrap();
    let texts = [&restored, &copied].map(|id| std::fs::read_to_string(file(id)).unwrap());
    assert_eq!(texts, ["old", "new"]);
    assert_eq!(make(&driver, "d", 0, Some(from("none"))).await, Err(Code::NotFound));
}

#[test]
fn lists_come_in_pages() {
    let all = || vec![1, 2, 3];
    assert_eq!(page(all(), "", 0).unwrap(), (all(), String::new()));
    assert_eq!(page(all(), "", 2).unwrap(), (vec![1, 2], "2".into()));
    assert_eq!(page(all(), "2", 2).unwrap(), (vec![3], String::new()));
    assert_eq!(page(all(), "x", 2).unwrap_err().code(), Code::Aborted);
}
