//! Verifies a stopped server's directory.

use std::collections::BTreeMap;
use std::path::Path;

use super::sim_disk::Random;
use super::{change, create, small_config};
use crate::{Config, FileProblem, Node, OpenError, VerifiedFile, offline, verify};

async fn filled(path: &Path) -> Node {
    let node = Node::open(Config { data_dir: path.to_owned(), ..small_config() }).await.unwrap();
    for number in 0..40 {
        change(&node, &create(&format!("/k/{number}"), 700)).await.unwrap();
    }
    node
}

fn problems(found: &[VerifiedFile]) -> Vec<(&str, &FileProblem)> {
    found.iter().flat_map(|file| file.problems.iter().map(|problem| (&*file.file, problem))).collect()
}

/// All files with their contents.
fn contents(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap());
    entries
        .map(|entry| (entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path()).unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_is_read_whole_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let node = filled(&path).await;
    let locked = verify(&path).unwrap_err();
    assert!(matches!(locked, OpenError::Locked { .. }), "{locked}");
    node.shutdown().await;
    let before = contents(&path);
    let found = verify(&path).unwrap();
    assert_eq!(problems(&found), []);
    assert!(before == contents(&path), "nothing was changed");
    let of = |name: &str| found.iter().filter(|file| file.file.ends_with(name)).collect::<Vec<_>>();
    assert_eq!(of("state.redb")[0].contents, "40 records at revision 41, applied to entry 42");
    assert!(of(".log").len() > 1 && of(".log")[0].contents.contains("frames"), "{found:?}");
    assert!(of("FORMAT")[0].contents.starts_with("member "));
    let missing = verify(directory.path()).unwrap_err();
    assert!(matches!(missing, OpenError::Foreign { .. }), "{missing}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_damaged_is_named_with_its_place() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    filled(&path).await.shutdown().await;
    let before = contents(&path);
    let mut random = Random(0x5ca1e);
    eprintln!("seed {:#x}", random.0);
    let names: Vec<_> =
        before.keys().filter(|name| name.ends_with(".log") || name.starts_with("state") || *name == "FORMAT").collect();
    for round in 0..60 {
        let name = names[round % names.len()];
        let content = &before[name];
        let used: Vec<_> = (0..content.len()).filter(|at| content[*at] != 0).collect();
        let at = used[random.below(used.len() as u64) as usize];
        let mut damaged = content.clone();
        damaged[at] ^= 1 << random.below(8);
        std::fs::write(path.join(name), &damaged).unwrap();
        let found = verify(&path).unwrap();
        let found = problems(&found);
        // redb has unused pages, and recycled log files contain old frames.
        if let Some((file, problem)) = found.first() {
            assert_eq!(file, name, "byte {at}: {problem:?}");
            let place = problem.offset.unwrap_or(at as u64);
            assert!(place <= at as u64, "byte {at}: {problem:?}");
        }
        if name == "FORMAT" {
            assert!(!found.is_empty(), "byte {at} of {name}");
        }
        std::fs::write(path.join(name), content).unwrap();
    }
    // Damages a record by its key, and a frame by its offset.
    let places = |name: &str| -> Vec<usize> {
        let windows = before[name].windows(600).enumerate();
        windows.filter(|(_, bytes)| *bytes == [b'x'; 600]).map(|(at, _)| at).collect()
    };
    let damage = |name: &str, at: usize| {
        let mut content = before[name].clone();
        content[at + 10] ^= 1;
        std::fs::write(path.join(name), &content).unwrap();
        let found = verify(&path).unwrap();
        std::fs::write(path.join(name), &before[name]).unwrap();
        (at as u64, problems(&found).iter().map(|(_, problem)| (*problem).clone()).collect::<Vec<_>>())
    };
    // Free pages hold old copies of records, and damage there harms nothing.
    let mut found = places("state.redb").into_iter().map(|at| damage("state.redb", at).1);
    let found = found.find(|found| !found.is_empty()).expect("one of the copies is in use");
    assert!(found[0].detail.contains("/k/") && found[0].detail.contains("checksum"), "{found:?}");
    let oldest = names.iter().find(|name| name.ends_with(".log")).unwrap();
    let (at, found) = damage(oldest, places(oldest)[0]);
    let offset = found[0].offset.unwrap();
    assert!(offset <= at && at - offset < 200 && found[0].detail.contains("checksum"), "{at}: {found:?}");

    // Each remaining file is valid, but one is missing.
    std::fs::remove_file(path.join("state.redb")).unwrap();
    let found = verify(&path).unwrap();
    let found = problems(&found);
    assert!(found[0].0 == "." && found[0].1.detail.contains("state.redb is missing"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_end_of_the_log_is_named_and_the_rest_can_be_salvaged() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    filled(&path).await.shutdown().await;
    let (name, content) = contents(&path).into_iter().rfind(|(name, _)| name.ends_with(".log")).unwrap();
    for length in [Some(200), Some(0), None] {
        match length {
            Some(length) => std::fs::write(path.join(&name), &content[..length]).unwrap(),
            None => std::fs::remove_file(path.join(&name)).unwrap(),
        }
        let found = verify(&path).unwrap();
        assert_eq!(Vec::from_iter(problems(&found).iter().map(|(file, _)| *file)), [&*name], "{length:?}");

        // The checkpoint of the shutdown has everything.
        assert_eq!(offline::salvage(&path).unwrap().state.len(), 40, "{length:?}");
        assert!(matches!(offline::read(&path), Err(OpenError::Corrupt { .. })), "{length:?}");
    }
}
