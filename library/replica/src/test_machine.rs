//! A state machine for unit tests.

use std::io::{self, Read, Write};

use bytes::Bytes;

use crate::machine::{Codec, Context, SnapshotReader, SnapshotWriter, StateMachine};

/// A state machine whose state is an append-only string.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Text(pub(crate) String);

/// The command that appends a string to a [`Text`]. It is encoded as one line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Append(pub(crate) String);

impl Codec for Append {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        writeln!(out, "{}", self.0)
    }

    fn decode(bytes: &Bytes) -> io::Result<Append> {
        match std::str::from_utf8(bytes).map_err(io::Error::other)?.split_once('\n') {
            Some((line, "")) => Ok(Append(line.to_owned())),
            _ => Err(io::Error::other("not one line")),
        }
    }
}

impl StateMachine for Text {
    type Command = Append;
    type Output = ();
    type Event = ();

    const CLONE: Option<crate::CloneMethods<Text>> =
        Some(crate::CloneMethods { machine: Text::clone, output: Clone::clone });

    fn apply(&mut self, _: &mut Context, command: &Append) {
        self.0 += &command.0;
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.save_changes(0, out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.0.clear();
        self.load_changes(input)
    }

    fn cursor(&self) -> u128 {
        self.0.len() as u128
    }

    fn can_save_changes(&self, _: u128) -> bool {
        true
    }

    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        out.write_all(&since.to_le_bytes())?;
        out.write_all(&self.0.as_bytes()[since as usize..])
    }

    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let mut since = [0; 16];
        input.read_exact(&mut since)?;
        self.0.truncate(u128::from_le_bytes(since) as usize);
        input.read_to_string(&mut self.0).map(drop)
    }

    fn size_bytes(&self) -> u64 {
        self.0.len() as u64
    }
}
