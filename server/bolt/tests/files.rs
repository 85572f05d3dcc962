//! Written files read back unchanged. Reading a corrupt file returns an error or different pairs,
//! but never panics.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use tenure_bolt::{BoltError, Bucket, File, len_bytes, read, read_all};

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

fn written(first: &Contents, second: &Contents) -> Bytes {
    let bucket = |name, pairs: &Contents| {
        let pairs: Vec<(Bytes, Bytes)> =
            pairs.iter().map(|(key, value)| (key.clone().into(), value.clone().into())).collect();
        Bucket::new(name, move || pairs.clone())
    };
    let file = File::new(vec![bucket("second", second), bucket("first", first)]);
    let mut bytes = Vec::new();
    let Ok(()) = file.write(|piece| {
        bytes.extend_from_slice(&piece);
        Ok::<_, Infallible>(())
    });
    assert_eq!(bytes.len() as u64, file.len_bytes());
    bytes.into()
}

fn pairs(file: &Bytes, bucket: &str) -> Result<Contents, BoltError> {
    let mut pairs = Contents::new();
    read(file, bucket, |key, value| {
        assert_eq!(pairs.insert(key.to_vec(), value.to_vec()), None);
    })?;
    Ok(pairs)
}

fn contents(most: usize) -> impl Strategy<Value = Contents> {
    btree_map(
        vec(any::<u8>(), 1..40),
        prop_oneof![9 => vec(any::<u8>(), 0..50), 1 => vec(any::<u8>(), 0..9000)],
        0..most,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn written_file_round_trips(first in contents(600), second in contents(3)) {
        let file = written(&first, &second);
        prop_assert_eq!(pairs(&file, "first"), Ok(first.clone()));
        prop_assert_eq!(pairs(&file, "second"), Ok(second.clone()));
        prop_assert_eq!(pairs(&file, "third"), Ok(Contents::new()));
        let mut all = Vec::new();
        read_all(&file, |bucket, pair| {
            all.push((bucket.to_vec(), pair.map(|(key, value)| (key.to_vec(), value.to_vec()))));
        })
        .expect("it is whole");
        let named = |name: &str, pairs: Contents| {
            let name = name.as_bytes().to_vec();
            let visits = [None].into_iter().chain(pairs.into_iter().map(Some));
            visits.map(move |pair| (name.clone(), pair))
        };
        let expected: Vec<_> = named("first", first).chain(named("second", second)).collect();
        prop_assert_eq!(all, expected);
        let longer = Bytes::from([&file[..], &[7; 32]].concat());
        prop_assert_eq!(len_bytes(&longer), Ok(file.len() as u64));
        let truncated = file.slice(..file.len() - 1);
        prop_assert_eq!(len_bytes(&truncated), Err(BoltError::Truncated(file.len() as u64)));
    }

    #[test]
    fn a_corrupt_file_does_not_panic(
        first in contents(200),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..20),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut file = written(&first, &Contents::new()).to_vec();
        for (place, byte) in damage {
            let place = place.index(file.len());
            file[place] = byte;
        }
        let file = Bytes::from(file);
        // Not `pairs`, which asserts that keys are unique: corruption may have duplicated some.
        let _ = read(&file, "first", |_, _| ());
        let mut given_bytes = 0;
        let _ = read_all(&file, |_, pair| {
            given_bytes += pair.map_or(0, |(key, value)| key.len() + value.len());
        });
        prop_assert!(given_bytes <= file.len(), "nothing is given twice");
        let _ = read(&file.slice(..cut.index(file.len())), "first", |_, _| ());
    }
}

/// Corrupts a leaf page by extending every value to the end of the page, so that the values overlap
/// and together are far larger than the file. Reading must fail.
#[test]
fn any_flipped_byte_of_both_meta_pages_is_reported_as_corruption() {
    let file = written(&Contents::new(), &Contents::new());
    // The 64 bytes of metadata follow the page header.
    for offset in 16..16 + 64 {
        let mut flipped = file.to_vec();
        flipped[offset] ^= 1;
        flipped[4096 + offset] ^= 1;
        assert_eq!(pairs(&flipped.into(), "first"), Err(BoltError::NoMeta), "byte {offset}");
    }
}

#[test]
fn overlapping_pairs_are_reported_as_corruption() {
    let pairs = (0..30_u8).map(|number| (vec![number], vec![7; 100]));
    let mut file = written(&pairs.collect(), &Contents::new()).to_vec();
    // A page has its kind and element count at offset 8, and its elements from offset 16. Each
    // element has flags, a position, and the lengths of the key and the value.
    let mut pages = file.chunks_exact_mut(4096);
    let page = pages.find(|page| page[8..12] == [2, 0, 30, 0]).expect("the leaf of the pairs");
    for element in (16..).step_by(16).take(30) {
        let position =
            u32::from_le_bytes(page[element + 4..element + 8].try_into().expect("four bytes"));
        let value = element as u32 + position + 1;
        page[element + 12..element + 16].copy_from_slice(&(4096 - value).to_le_bytes());
    }
    assert!(matches!(read(&Bytes::from(file), "first", |_, _| ()), Err(BoltError::Page(_))));
}

#[test]
fn keys_may_be_longer_than_a_page() {
    for (count, key_bytes) in [(2, 2_100), (3, 5_000), (9, 3_000)] {
        let long: Contents = (0..count).map(|byte| (vec![byte; key_bytes], Vec::new())).collect();
        assert!(pairs(&written(&long, &Contents::new()), "first").is_ok_and(|found| found == long));
    }
}
