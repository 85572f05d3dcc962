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

/// Reads files without a digest, which need no other risk.
fn read_files(files: &[(&str, Vec<u8>)]) -> Result<Database, String> {
    read_with(files, &Risks { skips_verification: true, ..Risks::default() })
}

/// Reads a snapshot without a log.
fn read_alone(name: &str, snapshot: Vec<u8>, skips_verification: bool) -> Result<Database, String> {
    let risks = Risks { skips_verification, skips_missing_log: true, ..Risks::default() };
    read_with(&[(name, snapshot)], &risks)
}

fn read_with(files: &[(&str, Vec<u8>)], risks: &Risks) -> Result<Database, String> {
    let directory = TempDir::new().expect("a directory");
    for (name, content) in files {
        fs::write(directory.path().join(name), content).expect("a file");
    }
    read(directory.path(), directory.path(), risks).map_err(|error| error.to_string())
}

#[test]
fn a_snappy_snapshot_is_read_unless_it_is_cut_short() {
    let mut file = [SNAPPY_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
    for block in snapshot(&["/a", "/b"], None).chunks(100) {
        file.extend(buffer(&snap::raw::Encoder::new().compress_vec(block).expect("it is short")));
    }
    let count =
        |len| read_alone("snapshot.5.snappy", file[..len].to_vec(), true).map(|it| it.node_count());
    assert_eq!(count(file.len()), Ok(3));
    assert!((0..file.len()).all(|len| count(len).is_err()));
}

#[test]
fn a_missing_log_needs_its_flag_and_one_that_ends_too_early_is_refused() {
    let snapshot = ("snapshot.5", snapshot(&["/a"], Some((7, 0))));
    let error = read_files(std::slice::from_ref(&snapshot)).err();
    assert!(error.is_some_and(|it| it.contains("--log-dir") && it.contains("--skip-missing-log")));
    assert_eq!(read_alone(snapshot.0, snapshot.1.clone(), true).map(|it| it.last_zxid), Ok(7));
    let error = read_files(&[snapshot, ("log.6", log(6, &[create_ephemeral(1, "/b")]))]).err();
    assert!(error.is_some_and(|error| error.contains("the log ends at zxid 0x6")));
}

#[test]
fn a_log_without_a_snapshot_must_begin_with_the_first_epoch() {
    for (zxid, is_read) in
        [(1, true), (0x1_0000_0001, true), (0x3_0000_0001, false), (0x1_0000_0002, false)]
    {
        let read =
            read_files(&[(&format!("log.{zxid:x}"), log(zxid, &[create_ephemeral(1, "/a")]))]);
        assert_eq!(read.is_ok(), is_read, "{zxid:#x}");
    }
}

#[test]
fn a_tree_without_a_digest_and_a_log_that_is_cut_short_need_their_flags() {
    let mut file = log(1, &[create_ephemeral(1, "/a"), create_ephemeral(1, "/b")]);
    let error = read_with(&[("log.1", file.clone())], &Risks::default()).err();
    assert!(error.is_some_and(|error| error.contains("--skip-verification")));
    file.truncate(file.len() - 65);
    let error = read_files(&[("log.1", file.clone())]).err();
    assert!(error.is_some_and(|error| error.contains("--skip-missing-log")));
    // After a crash, the padding follows the torn record.
    file.extend([0; 64]);
    assert_eq!(read_files(&[("log.1", file)]).map(|it| it.last_zxid), Ok(1));
}

#[test]
fn a_snapshot_may_have_a_last_zxid_without_a_digest() {
    let mut file = snapshot(&["/a"], None);
    file.extend(0x2_0000_0000_i64.to_be_bytes());
    seal(&mut file);
    let later = ("log.200000001", log(0x2_0000_0001, &[create_ephemeral(1, "/b")]));
    let read = |file| read_files(&[("snapshot.100000005", file), later.clone()]);
    assert_eq!(read(file.clone()).map(|it| it.node_count()), Ok(3));
    file.pop();
    assert!(read(file).is_err_and(|error| error.contains("damaged")), "no empty tree replaces it");
}

#[test]
fn an_unreadable_snapshot_is_an_error_unless_the_tree_is_proved() {
    let files = [
        ("snapshot.1", snapshot(&[], None)),
        ("snapshot.2", b"ZKSN".to_vec()),
        ("log.1", log(1, &[create_ephemeral(1, "/a"), create_ephemeral(1, "/b")])),
    ];
    assert!(read_files(&files).is_err_and(|error| error.contains("snapshot.2")));
}

#[test]
fn the_owner_of_a_znode_is_no_ttl_if_it_is_a_session() {
    const SESSION: i64 = (-1 << 56) | 0x10_0000;
    let head = [&b"ZKSN\0\0\0\x02"[..], &[0; 8], &[0, 0, 0, 1], &SESSION.to_be_bytes(), &[0; 8]];
    let mut file = head.concat();
    for (path, owner) in [("", 0), ("/lock", SESSION)] {
        let node = [&buffer(path.as_bytes())[..], &buffer(b""), &[0xff; 8], &[0; 44]].concat();
        file.extend([&node[..], &owner.to_be_bytes(), &[0; 8]].concat());
    }
    file.extend(buffer(b"/"));
    seal(&mut file);
    assert_eq!(read_alone("snapshot.5", file, true).map(|it| it.owners()), Ok(vec![(SESSION, 0)]));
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
        read_alone("snapshot.5", file, true).ok()
    };
    let is_verified = |path, hashed| read(path, hashed).map(|database| database.is_verified);
    for hashed in ["/é€".as_bytes(), b"/??", b"/\xe9?"] {
        assert_eq!(is_verified("/é€", hashed), Some(true));
    }
    assert_eq!(is_verified("/é€", b"/\xe9\x80"), Some(false), "another charset needs the flag");
    assert_eq!(is_verified("/a", b"/b"), None);
    let mut database = read("/é€", b"/??").expect("it matches");
    database.digest = Some(1);
    assert!(database.verify().is_err(), "the charset is known by now");
}
