//! The snapshots of a database. They omit empty tables, so that a release can load those of the
//! next one, which may define more tables.
//!
//! ```text
//! snapshot = (1 name (1 key value)… 0)… 0
//! name     = key = value = length:u64 byte…        little endian
//! ```

use std::io::{self, Read, Write};

use redb::{ReadTransaction, WriteTransaction};

use crate::tables::{AnyTable, Row};

const MORE: u8 = 1;
const END: u8 = 0;

/// Writes a snapshot, with one row in memory at a time.
pub(crate) fn dump(
    transaction: &ReadTransaction,
    tables: &[&dyn AnyTable],
    out: &mut impl Write,
) -> Result<(), redb::Error> {
    for table in tables {
        let mut has_rows = false;
        table.scan(transaction, &mut |key, value| {
            if !std::mem::replace(&mut has_rows, true) {
                write_item(&[table.table_name().as_bytes()], out)?;
            }
            write_item(&[key, value], out)
        })?;
        if has_rows {
            out.write_all(&[END])?;
        }
    }
    Ok(out.write_all(&[END])?)
}

fn write_item(parts: &[&[u8]], out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[MORE])?;
    for part in parts {
        out.write_all(&(part.len() as u64).to_le_bytes())?;
        out.write_all(part)?;
    }
    Ok(())
}

/// Replaces the content of all tables with a snapshot.
pub(crate) fn load(
    transaction: &WriteTransaction,
    tables: &[&dyn AnyTable],
    input: &mut impl Read,
) -> Result<(), redb::Error> {
    for table in tables {
        table.delete(transaction)?;
        table.store(transaction, &mut std::iter::empty())?;
    }
    while has_more(input)? {
        let name = String::from_utf8_lossy(&read_bytes(input)?).into_owned();
        let Some(table) = tables.iter().find(|it| it.table_name() == name) else {
            return Err(redb::Error::TableDoesNotExist(name));
        };
        table.store(transaction, &mut std::iter::from_fn(|| read_row(input).transpose()))?;
    }
    Ok(())
}

fn read_row(input: &mut impl Read) -> io::Result<Option<Row>> {
    has_more(input)?.then(|| Ok((read_bytes(input)?, Some(read_bytes(input)?)))).transpose()
}

fn has_more(input: &mut impl Read) -> io::Result<bool> {
    let mut tag = [0];
    input.read_exact(&mut tag).map(|()| tag == [MORE])
}

fn read_bytes(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    let mut bytes = Vec::new();
    if input.take(length).read_to_end(&mut bytes)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}
