//! Tests of the log on the real file system.
#![expect(clippy::disallowed_methods, reason = "these tests look at real files")]

use std::path::Path;

use tenure_disk::RealDisk;
use tenure_wal::{Options, Wal};

use crate::common::{Model, Op, Pair, SMALL};

fn pair(path: &Path, model: Model) -> Pair<RealDisk> {
    let disk = RealDisk::open(path).expect("the directory is free");
    Pair::open(disk, SMALL, model).unwrap_or_else(|(_, error)| panic!("{error}"))
}

#[test]
fn a_log_survives_its_process() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("member").join("log");
    let append = |back, data_bytes| Op::Append {
        back,
        count: 2,
        data_bytes,
        next_term: back > 0,
        vote: true,
    };
    let ops = [
        append(0, 100),
        Op::Sync,
        append(0, 1500),
        append(3, 900),
        Op::Prepare { max_bytes: 5000 },
        Op::Sync,
        Op::Compact { sixteenths: 8 },
        append(0, 20_000),
        Op::HardState,
        Op::Reset { ahead: 40 },
        append(0, 5),
    ];
    let mut model = Model::default();
    for op in ops {
        let mut pair = pair(&path, model);
        pair.apply(&op).expect("nothing fails");
        pair.model.sync();
        model = pair.model;
    }
}

#[test]
fn a_segment_that_was_moved_away_is_read_through_the_link_in_its_place() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let mut first = pair(&path, Model::default());
    let append = Op::Append { back: 0, count: 2, data_bytes: 900, next_term: false, vote: true };
    for op in [append.clone(), append.clone(), append] {
        first.apply(&op).expect("nothing fails");
    }
    first.wal.close().expect("nothing fails");
    first.model.sync();
    let segment = path.join("segment-0000000000000001");
    let elsewhere = directory.path().join("elsewhere");
    std::fs::rename(&segment, &elsewhere).expect("there");
    std::os::unix::fs::symlink(&elsewhere, &segment).expect("nothing fails");
    std::os::unix::fs::symlink(directory.path(), path.join("segment-0000000000000009"))
        .expect("nothing fails");
    drop(pair(&path, first.model));
    std::fs::remove_file(&elsewhere).expect("there");
    let disk = RealDisk::open(&path).expect("the directory is free");
    let error = Wal::open(disk, SMALL).err().expect("the link leads nowhere");
    assert!(error.to_string().contains("cannot open"), "{error}");
}

#[test]
fn segments_have_their_full_size_from_the_start() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = Options { first_segment_bytes: 3 << 20, segment_bytes: 3 << 20, ..SMALL };
    let disk = RealDisk::open(directory.path()).expect("the directory is free");
    let (_wal, _) = Wal::open(disk, options).expect("nothing fails");
    let metadata =
        std::fs::metadata(directory.path().join("segment-0000000000000001")).expect("there");
    assert_eq!(metadata.len(), 3 << 20);
    let blocks = std::os::unix::fs::MetadataExt::blocks(&metadata);
    assert!(blocks * 512 >= 3 << 20, "the space is taken, not only promised: {blocks} blocks");
}
