//! Tests of which sets of files can be imported. `tests/zookeeper/test_import.py` has the same
//! cases with the files of real servers.

use tempfile::TempDir;

use super::*;
use crate::wire::opcode;

fn buffer(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn seal(file: &mut Vec<u8>) {
    file.extend(
        [&u64::from(adler2::adler32_slice(file)).to_be_bytes()[..], &buffer(b"/")].concat(),
    );
}

/// Builds a snapshot file without sessions, whose znodes have empty data and a Stat of zeros.
/// `digest` is an optional pair of a zxid and the tree digest at that zxid.
fn snapshot(paths: &[&str], digest: Option<(i64, i64)>) -> Vec<u8> {
    let mut file = [&b"ZKSN\0\0\0\x02"[..], &[0; 16]].concat();
    for path in [""].iter().chain(paths) {
        file.extend([&buffer(path.as_bytes())[..], &buffer(b""), &[0xff; 8], &[0; 60]].concat());
    }
    file.extend(buffer(b"/"));
    seal(&mut file);
    if let Some((zxid, digest)) = digest {
        file.extend(
            [&zxid.to_be_bytes()[..], &2_i32.to_be_bytes(), &digest.to_be_bytes()].concat(),
        );
        seal(&mut file);
    }
    file
}

/// Builds a log file that starts at `first_zxid`. Each transaction is given as its session id, type
/// and body.
fn log(first_zxid: i64, transactions: &[(i64, i32, Vec<u8>)]) -> Vec<u8> {
    let mut file = [&b"ZKLG\0\0\0\x02"[..], &[0; 8]].concat();
    for (zxid, (session, kind, body)) in (first_zxid..).zip(transactions) {
        let record = [
            &session.to_be_bytes()[..],
            &[0; 4],
            &zxid.to_be_bytes(),
            &[0; 8],
            &kind.to_be_bytes(),
            body,
        ]
        .concat();
        let checksum = u64::from(adler2::adler32_slice(&record));
        file.extend([&checksum.to_be_bytes()[..], &buffer(&record), b"B"].concat());
    }
    file.extend([0; 64]);
    file
}

fn create_ephemeral(session: i64, path: &str) -> (i64, i32, Vec<u8>) {
    (
        session,
        opcode::CREATE,
        [&buffer(path.as_bytes())[..], &buffer(b""), &[0; 4], &[1], &[0; 4]].concat(),
    )
}

fn read_files(files: &[(&str, Vec<u8>)]) -> Result<Database, String> {
    let directory = TempDir::new().expect("a directory");
    for (name, content) in files {
        fs::write(directory.path().join(name), content).expect("a file");
    }
    read(directory.path(), directory.path()).map_err(|error| error.to_string())
}

#[test]
fn a_snappy_snapshot_is_read_unless_it_is_cut_short() {
    let mut file = [SNAPPY_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
    for block in snapshot(&["/a", "/b"], None).chunks(100) {
        file.extend(buffer(&snap::raw::Encoder::new().compress_vec(block).expect("it is short")));
    }
    let count =
        |len| read_files(&[("snapshot.5.snappy", file[..len].to_vec())]).map(|it| it.node_count());
    assert_eq!(count(file.len()), Ok(3));
    assert!((0..file.len()).all(|len| count(len).is_err()));
}

#[test]
fn a_fuzzy_snapshot_is_imported_without_a_log_but_not_with_one_that_ends_too_early() {
    let snapshot = ("snapshot.5", snapshot(&["/a"], Some((7, 0))));
    let database = read_files(std::slice::from_ref(&snapshot)).expect("ZooKeeper starts on it");
    assert!(database.last_zxid == 7 && database.warnings[0].contains("--log-dir"));
    let error = read_files(&[snapshot, ("log.6", log(6, &[create_ephemeral(1, "/b")]))]).err();
    assert!(error.is_some_and(|error| error.contains("the log ends at zxid 0x6")));
}

#[test]
fn a_log_without_a_snapshot_must_begin_with_an_epoch() {
    for (zxid, warnings) in
        [(1, Some(0)), (0x1_0000_0001, Some(0)), (0x3_0000_0001, Some(1)), (0x1_0000_0002, None)]
    {
        let read =
            read_files(&[(&format!("log.{zxid:x}"), log(zxid, &[create_ephemeral(1, "/a")]))]);
        assert_eq!(read.ok().map(|database| database.warnings.len()), warnings, "{zxid:#x}");
    }
}

#[test]
fn each_owner_has_the_timeout_of_its_session() {
    let open = |session, timeout_ms: i32| {
        (session, opcode::CREATE_SESSION, timeout_ms.to_be_bytes().to_vec())
    };
    let transactions = [
        open(1, 4_000),
        open(2, 40_000),
        open(3, 9_000),
        create_ephemeral(1, "/a"),
        create_ephemeral(3, "/b"),
    ];
    let database = read_files(&[("log.1", log(1, &transactions))]).expect("a log");
    assert_eq!(database.owners(), [(1, 4_000), (3, 9_000)]);
}

#[test]
fn the_digest_is_verified_in_the_charset_of_the_jvm() {
    let checksum = |path: &[u8]| {
        let mut crc = flate2::Crc::new();
        crc.update(&[path, &[0; 60]].concat());
        i64::from(crc.sum())
    };
    let read = |path, hashed: &[u8]| {
        let file = snapshot(&[path], Some((5, checksum(b"") + checksum(hashed))));
        read_files(&[("snapshot.5", file)]).ok().map(|database| database.is_verified)
    };
    for hashed in ["/é€".as_bytes(), b"/??", b"/\xe9?"] {
        assert_eq!(read("/é€", hashed), Some(true));
    }
    assert_eq!(read("/é€", b"/\xe9\x80"), Some(false), "another charset is only a warning");
    assert_eq!(read("/a", b"/b"), None);
}
