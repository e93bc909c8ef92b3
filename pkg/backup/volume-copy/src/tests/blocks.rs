//! Large files that change before, during and after the freeze.

use super::*;

fn change(path: &Path, rng: &mut StdRng) {
    let file = File::options().write(true).open(path).unwrap();
    let offset = rng.random_range(0..3 << 20);
    let length = rng.random_range(1..40_000);
    match rng.random_range(0..6) {
        0 => file.set_len(offset),
        // This leaves a hole where data was.
        1 => file.set_len(offset / 4).and_then(|()| file.set_len(offset)),
        2 => file.write_all_at(&vec![0; length], offset),
        _ => file.write_all_at(&noise(rng, length), offset),
    }
    .unwrap();
}

#[test]
fn a_large_file_shows_the_instant_of_the_freeze_without_a_copy() {
    for seed in 0..12 {
        let rng = parking_lot::Mutex::new(StdRng::seed_from_u64(seed));
        let nodes = Nodes { hot_for: Duration::from_secs(3600), ..Nodes::new() };
        fs::create_dir_all(nodes.file("a/b")).unwrap();
        for name in ["a/b/table", "a.db"] {
            fs::write(nodes.file(name), noise(&mut rng.lock(), 1_300_000)).unwrap();
        }
        fs::hard_link(nodes.file("a.db"), nodes.file("a/link")).unwrap();
        nodes.write_key_file();

        let frozen = parking_lot::Mutex::default();
        let pods = |call| {
            for name in ["a/b/table", "a.db"].repeat(3) {
                change(&nodes.file(name), &mut rng.lock());
            }
            if matches!(call, KubeletCall::BeginFreeze(_)) {
                fs::rename(nodes.file("a/link"), nodes.file("z")).unwrap();
                *frozen.lock() = listing(&nodes.a.path());
                assert_no_copy(&nodes);
            }
        };
        nodes.unpack(nodes.save_for(backup_keeping(Retention::Newest(1)), &pods).unwrap()).unwrap();
        assert_eq!(listing(&nodes.b.unpacked()), *frozen.lock(), "seed {seed}");
    }
}

fn assert_no_copy(nodes: &Nodes) {
    let clone = tempfile::tempfile_in(&nodes.a.root).unwrap();
    if rustix::fs::ioctl_ficlone(clone, File::open(nodes.file("a.db")).unwrap()).is_err() {
        assert_eq!(fs::read_dir(nodes.a.all_copies().join("_stage-backup-v")).unwrap().count(), 0);
    }
}
