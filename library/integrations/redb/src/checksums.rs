//! The checksums by which an edited migration is noticed.
//!
//! A migration is code, so it is judged by what it does to an empty database: the tables that it
//! opens, and the rows that it writes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::backends::InMemoryBackend;
use tenure_runtime::Context;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::application::Application;
use crate::tables::Tables;

/// Returns a checksum for each feature level of `A`, or none if redb fails.
pub(crate) fn of<A: Application>() -> Vec<u64> {
    compute::<A>().unwrap_or_default()
}

fn compute<A: Application>() -> Result<Vec<u64>, redb::Error> {
    let database = redb::Database::builder().create_with_backend(InMemoryBackend::new())?;
    let transaction = database.begin_write()?;
    // Every database begins empty, and redb itself notices a table whose types have changed.
    let mut checksums = vec![0];
    for level in 2..=A::FEATURE_LEVEL {
        let tables = Tables::new(&transaction, A::TABLES, 0, false);
        let mut context = Context::default();
        context.feature_level = level;
        // A migration may need imported rows. It then counts up to its failure.
        let _ = catch_unwind(AssertUnwindSafe(|| A::on_upgrade(&tables, &mut context)));
        let add = |hash, name: &&str| xxh3_64_with_seed(name.as_bytes(), hash);
        checksums.push(tables.opened().iter().fold(tables.hash(), add));
    }
    Ok(checksums)
}
