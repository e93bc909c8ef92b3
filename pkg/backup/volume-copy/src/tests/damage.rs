//! Damage to each kind of file, in repositories and in unpacked copies.

use super::*;
use crate::share::CheckedShare;

type Harm = fn(&Path);
const HARMS: [Harm; 3] = [flip_a_bit, cut_in_half, |path| fs::remove_file(path).unwrap()];

fn flip_a_bit(path: &Path) {
    let mut contents = fs::read(path).unwrap();
    contents[20] ^= 1;
    fs::write(path, contents).unwrap();
}

fn cut_in_half(path: &Path) {
    File::options().write(true).open(path).and_then(|file| file.set_len(file.metadata()?.len() / 2)).unwrap();
}

impl Nodes {
    fn with_files(names: &[&str]) -> Self {
        let nodes = Self { hot_for: Duration::ZERO, ..Self::new() };
        let mut rng = StdRng::seed_from_u64(1);
        for path in names.iter().map(|name| nodes.file(name)) {
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, noise(&mut rng, 9000))).unwrap();
        }
        nodes
    }

    /// The files below a directory of the repository, the largest last.
    pub(super) fn stored(&self, directory: &str) -> Vec<PathBuf> {
        let root = self.files.directory.join(directory);
        let mut files: Vec<_> = listing(&root).keys().map(|name| root.join(name)).filter(|it| it.is_file()).collect();
        files.sort_by_key(|path| path.metadata().unwrap().len());
        files
    }

    /// A real one would take seconds of scrypt.
    pub(super) fn write_key_file(&self) {
        crate::raw::RawRepository::new(self.files.clone(), "v", &Password::of_nodes())
            .write(FileKind::Key, "{}".into())
            .unwrap();
    }

    fn back_up(&self) -> Timestamp {
        self.write_key_file();
        self.save_for(backup_keeping(Retention::Newest(9)), &drop).unwrap()
    }

    fn unpack_as(&self, task: UnpackTask) -> Result<Vec<String>> {
        crate::unpack::unpack(&UnpackTask { location: self.b.clone(), ..task }, &self.repository(), &Meter::default())
    }

    fn assert_restores(&self, time: Timestamp) {
        component_base::cleanup::remove_tree(&self.b.root).unwrap();
        self.unpack(time).unwrap();
        assert_eq!(listing(&self.b.unpacked()), listing(&self.a.path()));
    }
}

#[test]
fn the_next_backup_heals_any_pack_for_older_backups_too() {
    for (harm, pack) in HARMS.into_iter().flat_map(|harm| [(harm, 0), (harm, 1)]) {
        let nodes = Nodes::with_files(&["a", "b/c", "b/d/e"]);
        let first = nodes.back_up();
        harm(&nodes.stored("data")[pack]);
        assert!(nodes.repository().verify(first, drop).is_err());

        nodes.assert_restores(nodes.back_up());
        nodes.assert_restores(first);
        assert!(nodes.repository().copies().unwrap().readable.iter().all(|copy| !copy.backup.is_damaged));
    }
}

#[test]
fn the_config_an_index_and_another_snapshot_cost_no_data() {
    for harm in HARMS {
        let nodes = Nodes::with_files(&["a"]);
        nodes.back_up();
        let oldest = nodes.stored("snapshots");
        let time = nodes.back_up();
        for file in [oldest, nodes.stored("index"), vec![nodes.files.directory.join("config")]].concat() {
            harm(&file);
        }

        let before = listing(&nodes.files.directory);
        nodes.assert_restores(time);
        assert_eq!(listing(&nodes.files.directory), before, "a restore only reads");

        nodes.assert_restores(nodes.back_up());
        let repository = nodes.repository();
        assert_eq!(crate::mend::mend(repository.raw(), CheckedShare::ALL, &Meter::default()).unwrap().warning(), None);
    }
}

#[test]
fn a_lost_chunk_costs_one_file_even_after_a_prune() {
    let nodes = Nodes::with_files(&["old/a/1", "old/a/2", "old/b/1", "old/b/2"]);
    let time = nodes.back_up();
    flip_a_bit(&nodes.stored("data")[1]);
    let Err(Error::PartlyLost(lost)) = nodes.unpack(time) else { panic!("the restore names no file") };
    assert_eq!(lost.len(), 1);

    fs::remove_dir_all(nodes.file("old")).unwrap();
    let newest = nodes.back_up();
    let copies = nodes.repository().copies().unwrap().readable;
    assert_eq!(copies.iter().map(|copy| copy.backup.is_damaged).collect::<Vec<_>>(), [true, false]);

    nodes.repository().keep_only(&[time, newest]).unwrap();
    nodes.assert_restores(newest);
    let warnings = nodes.unpack_as(UnpackTask { time, verifies: true, salvages: true, ..UnpackTask::default() });
    assert_eq!(warnings.unwrap(), [format!("these files were damaged, and are left out: {:?}", lost[0])]);
    assert_eq!(listing(&nodes.b.unpacked()).keys().filter(|path| path.iter().count() == 3).count(), 3);
}

#[test]
fn a_standby_copy_a_move_and_a_promotion_mend_an_unchanged_file() {
    for (verifies, is_urgent) in [(false, false), (true, false), (true, true)] {
        let nodes = Nodes::with_files(&["a"]);
        fs::hard_link(nodes.file("a"), nodes.file("b")).unwrap();
        let time = nodes.save();
        nodes.unpack_as(UnpackTask { time, ..UnpackTask::default() }).unwrap();

        flip_a_bit(&nodes.b.unpacked().join("a"));
        nodes.unpack_as(UnpackTask { time, verifies, is_urgent, ..UnpackTask::default() }).unwrap();
        assert_eq!(listing(&nodes.b.unpacked()), listing(&nodes.a.path()));
    }
}

#[test]
fn a_standby_copy_outlives_the_packs_of_its_repository() {
    for (pack, warnings) in [(0, 1), (1, 0)] {
        let nodes = Nodes::with_files(&["a"]);
        let time = nodes.save();
        nodes.unpack(time).unwrap();
        fs::remove_file(&nodes.stored("data")[pack]).unwrap();
        assert_eq!(
            nodes.unpack_as(UnpackTask { time, verifies: true, ..UnpackTask::default() }).unwrap().len(),
            warnings
        );

        nodes.repository().keep_only(&[time]).unwrap();
        nodes.assert_restores(nodes.save());
    }
}

#[test]
fn packs_that_a_prune_has_taken_back_from_deletion_can_be_read() {
    let nodes = Nodes::with_files(&["db"]);
    let time = nodes.back_up();
    let repository = nodes.repository();
    let snapshot = repository.snapshot(time).unwrap();
    let options = rustic_core::PruneOptions::default();

    repository.forget(&snapshot).unwrap();
    repository.prune(&options).unwrap();
    repository.commit(snapshot).unwrap();
    repository.prune(&options).unwrap();
    nodes.assert_restores(time);

    nodes.assert_restores(nodes.back_up());
    nodes.assert_restores(time);
}
