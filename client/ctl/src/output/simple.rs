//! The output format `-w simple`: keys and values without quoting, one per line.

use std::fmt::Write as _;

use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseOp, TxnResponse,
};
use tenure_api::pb::mvccpb::{Event, KeyValue};

use crate::duration::text;
use crate::output::reports::Health;
use crate::stdout::one_line;

/// A builder of output in the format `simple`. The output is bytes, because keys and values need
/// not be UTF-8.
pub(super) struct Writer {
    hex: bool,
    values_only: bool,
    output: Vec<u8>,
}

impl Writer {
    pub(super) fn new(hex: bool, values_only: bool) -> Self {
        Self { hex, values_only, output: Vec::new() }
    }

    pub(super) fn done(self) -> Vec<u8> {
        self.output
    }

    pub(super) fn put(mut self, response: &PutResponse) -> Self {
        self.line(b"OK");
        self.pairs(response.prev_kv.as_ref());
        self
    }

    pub(super) fn get(mut self, response: &RangeResponse) -> Self {
        self.pairs(&response.kvs);
        self
    }

    pub(super) fn del(mut self, response: &DeleteRangeResponse) -> Self {
        self.line(response.deleted.to_string().as_bytes());
        self.pairs(&response.prev_kvs);
        self
    }

    pub(super) fn txn(mut self, response: &TxnResponse) -> Self {
        self.line(if response.succeeded { b"SUCCESS" } else { b"FAILURE" });
        response.responses.iter().fold(self, Self::operation)
    }

    pub(super) fn events(mut self, events: &[Event]) -> Self {
        for event in events {
            self.line(event.r#type().as_str_name().as_bytes());
            self.pairs(event.prev_kv.iter().chain(&event.kv));
        }
        self
    }

    fn operation(mut self, operation: &ResponseOp) -> Self {
        self.line(b"");
        match &operation.response {
            Some(Response::ResponseRange(range)) => self.get(range),
            Some(Response::ResponsePut(put)) => self.put(put),
            Some(Response::ResponseDeleteRange(delete)) => self.del(delete),
            Some(Response::ResponseTxn(txn)) => self.txn(txn),
            None => self,
        }
    }

    fn pairs<'a>(&mut self, pairs: impl IntoIterator<Item = &'a KeyValue>) {
        for pair in pairs {
            if !self.values_only {
                let key = if self.hex { pair.key[..].into() } else { one_line(&pair.key) };
                self.bytes_line(&key);
            }
            self.bytes_line(&pair.value);
        }
    }

    fn bytes_line(&mut self, bytes: &[u8]) {
        if self.hex {
            let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
                write!(hex, "\\x{byte:02x}").expect("a String takes everything");
                hex
            });
            self.line(hex.as_bytes());
        } else {
            self.line(bytes);
        }
    }

    fn line(&mut self, bytes: &[u8]) {
        self.output.extend_from_slice(bytes);
        self.output.push(b'\n');
    }
}

/// Formats one line per endpoint. Returns the lines of healthy endpoints, for standard output, and
/// those of unhealthy endpoints, for standard error.
pub(super) fn health(responses: &[Health]) -> (Vec<u8>, Vec<u8>) {
    let mut output = String::new();
    let mut errors = String::new();
    for Health { endpoint, took, error } in responses {
        let written = match error {
            None => {
                writeln!(
                    output,
                    "{endpoint} is healthy: successfully committed proposal: took = {}",
                    text(*took)
                )
            }
            Some(error) => {
                writeln!(errors, "{endpoint} is unhealthy: failed to commit proposal: {error}")
            }
        };
        written.expect("a String takes everything");
    }
    (output.into_bytes(), errors.into_bytes())
}

/// Formats the rows of a table as comma-separated lines, without titles or a frame.
pub(super) fn rows<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> Vec<u8> {
    rows.iter().map(|row| row.join(", ") + "\n").collect::<String>().into_bytes()
}
