//! Replaces the functions of SQL whose results differ between members.
//!
//! The clock and the random numbers come from the log entry. Everything else about a date is left
//! to SQLite's own functions, on a second connection without a database.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};
use rusqlite::functions::{self, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, ffi, params_from_iter};
use tenure_runtime::{Context, WallTime};

use crate::connection::{Fallible, lock, strings};
use crate::error::DataError;

/// The functions for dates, each with the range of its arguments that are times. Modifiers follow.
const DATE_FUNCTIONS: [(&str, usize, usize); 7] = [
    ("date", 0, 1),
    ("time", 0, 1),
    ("datetime", 0, 1),
    ("julianday", 0, 1),
    ("unixepoch", 0, 1),
    ("strftime", 1, 2),
    ("timediff", 0, 2),
];
/// The functions behind `CURRENT_DATE` and its like, each with the function that it stands for.
const CURRENT_FUNCTIONS: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];
/// The functions that SQLite does not declare deterministic, and that nothing makes so. The writer
/// resets the two counters before each command.
const REFUSED_FUNCTIONS: &str = "SELECT DISTINCT name FROM pragma_function_list
    WHERE builtin AND type = 's' AND flags & 0x800 = 0 AND name NOT GLOB 'current_*'
    AND name NOT IN ('random', 'randomblob', 'changes', 'last_insert_rowid')
    OR name IN ('fts5_source_id', 'fts3_tokenizer')";
/// SQLite's limit on the size of a value, in bytes.
const MAX_VALUE_BYTES: i64 = 1_000_000_000;

/// The handle to the replaced functions of one connection.
pub(crate) struct Functions(Arc<Mutex<Source>>);

/// The source of the functions' results.
struct Source {
    original: Connection,
    now: WallTime,
    /// The seed and the index of the entry.
    seed: [u64; 2],
    random: Option<ChaCha12Rng>,
    /// The functions for dates that have read the clock in this entry.
    clock_readers: BTreeSet<&'static str>,
}

impl Functions {
    /// Replaces the functions for good. Until [`Self::begin`], the time and the seed are 0.
    pub(crate) fn install(connection: &Connection) -> Fallible<Functions> {
        let original = Connection::open_in_memory()?;
        let innocuous = FunctionFlags::SQLITE_INNOCUOUS;
        for name in strings(&original, REFUSED_FUNCTIONS, [])? {
            let why = format!("{name}() differs between members");
            connection.create_scalar_function(&*name, -1, innocuous, move |_| {
                Err::<Value, _>(refusal(&why))
            })?;
        }
        let functions = Functions(Arc::new(Mutex::new(Source {
            original,
            now: WallTime(0),
            seed: [0; 2],
            random: None,
            clock_readers: BTreeSet::new(),
        })));
        for (name, first, end) in DATE_FUNCTIONS {
            // Indexes and generated columns may use these functions.
            let flags = innocuous | FunctionFlags::SQLITE_DETERMINISTIC;
            let source = functions.0.clone();
            connection.create_scalar_function(name, -1, flags, move |call| {
                lock(&source).date(name, first..end, call)
            })?;
        }
        for (name, meaning) in CURRENT_FUNCTIONS {
            let source = functions.0.clone();
            connection.create_scalar_function(name, 0, innocuous, move |_| {
                let source = lock(&source);
                source.call(meaning, &[ValueRef::from(&source.now()?)])
            })?;
        }
        let source = functions.0.clone();
        connection.create_scalar_function("random", 0, innocuous, move |_| {
            // Like SQLite, avoid the one number that `abs` fails for.
            Ok(lock(&source).random().next_u64().cast_signed().max(-i64::MAX))
        })?;
        let source = functions.0.clone();
        connection.create_scalar_function("randomblob", 1, innocuous, move |call| {
            lock(&source).random_blob(call.get_raw(0))
        })?;
        Ok(functions)
    }

    /// Makes the functions follow the entry of `context`, from the start of its random numbers.
    pub(crate) fn begin<E>(&self, context: &Context<E>) {
        let mut source = lock(&self.0);
        source.now = context.wall_time;
        source.seed = [context.seed, context.index.0];
        source.random = None;
        source.clock_readers.clear();
    }

    /// Returns one of the functions with these names that has read the clock in this entry.
    pub(crate) fn clock_reader(&self, names: &BTreeSet<String>) -> Option<&'static str> {
        lock(&self.0).clock_readers.iter().copied().find(|name| names.contains(*name))
    }
}

impl Source {
    fn date(
        &mut self,
        name: &'static str,
        times: std::ops::Range<usize>,
        call: &functions::Context<'_>,
    ) -> rusqlite::Result<Value> {
        let mut arguments: Vec<_> =
            (0..call.len()).map(|position| call.get_raw(position)).collect();
        let mut modifiers = arguments.iter().skip(times.end);
        if modifiers.any(|it| is_word(*it, &["localtime", "utc"])) {
            return Err(refusal("'localtime' and 'utc' depend on the time zone of each member"));
        }
        let has_modifiers = times.len() == 1;
        if has_modifiers && arguments.len() == times.start {
            arguments.push("now".into());
        }
        let time = arguments.get(times.start).copied();
        if has_modifiers && time.is_some_and(|it| is_word(it, &["subsec", "subsecond"])) {
            arguments.insert(times.end, "subsec".into());
        }
        let is_now = |it: &ValueRef<'_>| is_word(*it, &["now", "subsec", "subsecond"]);
        if !arguments.iter().take(times.end).skip(times.start).any(is_now) {
            return self.call(name, &arguments);
        }
        self.clock_readers.insert(name);
        let now = self.now()?;
        for time in arguments.iter_mut().take(times.end).skip(times.start) {
            if is_now(time) {
                *time = ValueRef::from(&now);
            }
        }
        self.call(name, &arguments)
    }

    /// Returns the entry's time as text, with SQLite's resolution of a millisecond.
    fn now(&self) -> rusqlite::Result<Value> {
        let milliseconds = ValueRef::Integer((self.now.0 / 1000).cast_signed());
        self.select("datetime(? / 1000.0, 'unixepoch', 'subsec')", &[milliseconds])
    }

    fn call(&self, name: &str, arguments: &[ValueRef<'_>]) -> rusqlite::Result<Value> {
        self.select(&format!("{name}({})", vec!["?"; arguments.len()].join(", ")), arguments)
    }

    fn select(&self, expression: &str, values: &[ValueRef<'_>]) -> rusqlite::Result<Value> {
        let select = self.original.prepare_cached(&format!("SELECT {expression}"));
        let value =
            select.and_then(|mut it| it.query_row(params_from_iter(values), |it| it.get(0)));
        // With a message, a function's error would lose its code, and be taken for a rejection.
        value.map_err(|error| match (DataError::of(&error), error.sqlite_error()) {
            (None, Some(&code)) => rusqlite::Error::SqliteFailure(code, None),
            _ => refusal(&error.to_string()),
        })
    }

    fn random(&mut self) -> &mut ChaCha12Rng {
        self.random.get_or_insert_with(|| {
            let key = [self.seed[0], self.seed[1], 0, 0].map(u64::to_le_bytes);
            ChaCha12Rng::from_seed(key.as_flattened().try_into().expect("a key has four words"))
        })
    }

    fn random_blob(&mut self, length: ValueRef<'_>) -> rusqlite::Result<Vec<u8>> {
        let length = match length {
            ValueRef::Integer(length) => length,
            other => ValueRef::from(&self.select("CAST(? AS INTEGER)", &[other])?)
                .as_i64()
                .unwrap_or_default(),
        };
        if length > MAX_VALUE_BYTES {
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_TOOBIG), None));
        }
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default().max(1)];
        self.random().fill_bytes(&mut bytes);
        Ok(bytes)
    }
}

/// Whether SQLite reads a value as one of `words`: it takes a BLOB for text, which ends at a NUL.
fn is_word(value: ValueRef<'_>, words: &[&str]) -> bool {
    let (ValueRef::Text(bytes) | ValueRef::Blob(bytes)) = value else { return false };
    let text = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

fn refusal(why: &str) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(why.to_owned()))
}
