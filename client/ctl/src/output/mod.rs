//! The output formats of etcdctl, byte for byte.
//!
//! This module only formats responses, and prints nothing. The output is checked against etcdctl
//! 3.7.3.

mod fields;
mod json;
mod leases;
pub(crate) mod reports;
mod simple;
mod snapshots;
mod table;
mod users;
mod watch;

use prost::Message;
use tenure_api::pb::etcdserverpb::{
    DeleteRangeResponse, DowngradeResponse, HashKvResponse, Member, MemberAddResponse,
    MemberListResponse, MemberRemoveResponse, PutResponse, RangeResponse, ResponseHeader,
    StatusResponse, TxnResponse,
};
use tenure_api::priority::Priorities;

use crate::options::{Format, Options};
use crate::output::reports::{EndpointResponse, Health};
use crate::{Failure, exit};

pub(crate) use leases::LeasePrinter;
pub(crate) use snapshots::SnapshotPrinter;
pub(crate) use table::size;
pub(crate) use users::{UserPrinter, range};
pub(crate) use watch::WatchPrinter;

/// The output formats that the key-value commands support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KvFormat {
    Simple { values_only: bool },
    Json,
    Fields,
    Protobuf,
}

/// A formatter for the responses of the key-value commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KvPrinter {
    format: KvFormat,
    hex: bool,
}

/// The output formats of the commands that query each endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndpointFormat {
    Simple,
    Json,
    Fields,
    Table,
}

/// A formatter for the commands that query each endpoint: `status`, `hash` and `endpoint health`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndpointPrinter {
    format: EndpointFormat,
    hex: bool,
}

/// A formatter for the list of members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MembersPrinter {
    format: Format,
    hex: bool,
}

impl KvPrinter {
    /// Creates a printer for the format in `options`. Fails for `table`, which does not apply to
    /// keys.
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let format = match options.write_out {
            Format::Simple => KvFormat::Simple { values_only: false },
            Format::Json => KvFormat::Json,
            Format::Fields => KvFormat::Fields,
            Format::Protobuf => KvFormat::Protobuf,
            Format::Table => {
                return Err(Failure::new(
                    exit::BAD_FEATURE,
                    "table not supported as output format",
                ));
            }
        };
        Ok(Self { format, hex: options.hex })
    }

    /// Creates the printer for `get`. Fails if `count_only` is set and the format is not `fields`,
    /// or if `values_only` is set and the format is not `simple`.
    pub(crate) fn for_get(
        options: &Options,
        count_only: bool,
        values_only: bool,
    ) -> Result<Self, Failure> {
        let refuse = |message| Err(Failure::new(exit::BAD_ARGUMENTS, message));
        if count_only && options.write_out != Format::Fields {
            return refuse("--count-only is only for `--write-out=fields`");
        }
        if values_only && options.write_out != Format::Simple {
            return refuse("print-value-only is only for `--write-out=simple`");
        }
        let mut printer = Self::new(options)?;
        if values_only {
            printer.format = KvFormat::Simple { values_only };
        }
        Ok(printer)
    }

    pub(crate) fn put(self, response: &PutResponse) -> Vec<u8> {
        match self.format {
            KvFormat::Simple { values_only } => {
                simple::Writer::new(self.hex, values_only).put(response).done()
            }
            KvFormat::Json => json::line(&json::put(response)),
            KvFormat::Fields => fields::Writer::new(self.hex).put(response).done(),
            KvFormat::Protobuf => response.encode_to_vec(),
        }
    }

    pub(crate) fn get(self, response: &RangeResponse) -> Vec<u8> {
        match self.format {
            KvFormat::Simple { values_only } => {
                simple::Writer::new(self.hex, values_only).get(response).done()
            }
            KvFormat::Json => json::line(&json::range(response)),
            KvFormat::Fields => fields::Writer::new(self.hex).get(response).done(),
            KvFormat::Protobuf => response.encode_to_vec(),
        }
    }

    pub(crate) fn del(self, response: &DeleteRangeResponse) -> Vec<u8> {
        match self.format {
            KvFormat::Simple { values_only } => {
                simple::Writer::new(self.hex, values_only).del(response).done()
            }
            KvFormat::Json => json::line(&json::delete_range(response)),
            KvFormat::Fields => fields::Writer::new(self.hex).del(response).done(),
            KvFormat::Protobuf => response.encode_to_vec(),
        }
    }

    pub(crate) fn txn(self, response: &TxnResponse) -> Vec<u8> {
        match self.format {
            KvFormat::Simple { values_only } => {
                simple::Writer::new(self.hex, values_only).txn(response).done()
            }
            KvFormat::Json => json::line(&json::txn(response)),
            KvFormat::Fields => fields::Writer::new(self.hex).txn(response).done(),
            KvFormat::Protobuf => response.encode_to_vec(),
        }
    }
}

impl EndpointPrinter {
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let format = match options.write_out {
            Format::Simple => EndpointFormat::Simple,
            Format::Json => EndpointFormat::Json,
            Format::Fields => EndpointFormat::Fields,
            Format::Table => EndpointFormat::Table,
            Format::Protobuf => {
                return Err(Failure::new(
                    exit::BAD_FEATURE,
                    "protobuf not supported as output format",
                ));
            }
        };
        Ok(Self { format, hex: options.hex })
    }

    /// Formats the results of a health check, and returns the text for standard output and the text
    /// for standard error. Only `-w simple` uses standard error.
    pub(crate) fn health(self, responses: &[Health]) -> (Vec<u8>, Vec<u8>) {
        let output = match self.format {
            EndpointFormat::Simple => return simple::health(responses),
            EndpointFormat::Json => json::line(&json::health(responses)),
            EndpointFormat::Fields => fields::Writer::new(self.hex).health(responses).done(),
            EndpointFormat::Table => {
                table::render(&table::HEALTH_HEADER, &table::health_rows(responses))
            }
        };
        (output, Vec::new())
    }

    pub(crate) fn status(self, responses: &[EndpointResponse<StatusResponse>]) -> Vec<u8> {
        match self.format {
            EndpointFormat::Simple => simple::rows(&table::status_rows(responses)),
            EndpointFormat::Json => json::line(&json::status(responses)),
            EndpointFormat::Fields => fields::Writer::new(self.hex).status(responses).done(),
            EndpointFormat::Table => {
                table::render(&table::STATUS_HEADER, &table::status_rows(responses))
            }
        }
    }

    pub(crate) fn hash(self, responses: &[EndpointResponse<HashKvResponse>]) -> Vec<u8> {
        match self.format {
            EndpointFormat::Simple => simple::rows(&table::hash_rows(responses)),
            EndpointFormat::Json => json::line(&json::hash(responses)),
            EndpointFormat::Fields => fields::Writer::new(self.hex).hash(responses).done(),
            EndpointFormat::Table => {
                table::render(&table::HASH_HEADER, &table::hash_rows(responses))
            }
        }
    }
}

impl MembersPrinter {
    pub(crate) fn new(options: &Options) -> Self {
        Self { format: options.write_out, hex: options.hex }
    }

    /// Formats the members. The output is etcdctl's as long as no member has a priority.
    pub(crate) fn members(self, response: &MemberListResponse, priorities: &Priorities) -> Vec<u8> {
        match self.format {
            Format::Simple if priorities.are_used() => {
                simple::rows(&table::priority_rows(response, priorities))
            }
            Format::Table if priorities.are_used() => table::render(
                &table::priority_header(),
                &table::priority_rows(response, priorities),
            ),
            Format::Simple => simple::rows(&table::member_rows(response)),
            Format::Json => json::line(&json::members(
                response.header.as_ref(),
                None,
                &response.members,
                priorities,
                self.hex,
            )),
            Format::Fields => fields::Writer::new(self.hex).members(response, priorities).done(),
            Format::Table => table::render(&table::MEMBERS_HEADER, &table::member_rows(response)),
            Format::Protobuf => response.encode_to_vec(),
        }
    }
}

/// The output formats of the commands for membership changes, leadership transfers and downgrades.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeFormat {
    Simple,
    Json,
    Protobuf,
}

/// A formatter for the result of a membership change, a leadership transfer or a downgrade.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangePrinter {
    format: ChangeFormat,
    hex: bool,
}

impl ChangePrinter {
    /// Creates a printer for the format in `options`. Rejects the formats that etcdctl rejects, but
    /// does so before the change is made.
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let refuse = |name| {
            Err(Failure::new(exit::BAD_FEATURE, format!("{name} not supported as output format")))
        };
        let format = match options.write_out {
            Format::Simple => ChangeFormat::Simple,
            Format::Json => ChangeFormat::Json,
            Format::Protobuf => ChangeFormat::Protobuf,
            Format::Fields => return refuse("fields"),
            Format::Table => return refuse("table"),
        };
        Ok(Self { format, hex: options.hex })
    }

    pub(crate) fn is_simple(self) -> bool {
        self.format == ChangeFormat::Simple
    }

    /// Formats the result of a membership change. `what` describes the change of the member `id`,
    /// such as "removed from", and `added` is the new member, if any.
    pub(crate) fn change(
        self,
        what: &str,
        id: u64,
        header: Option<ResponseHeader>,
        added: Option<&Member>,
        members: &[Member],
    ) -> Vec<u8> {
        match self.format {
            ChangeFormat::Simple => {
                let cluster_id = header.unwrap_or_default().cluster_id;
                format!("Member {id:16x} {what} cluster {cluster_id:16x}\n").into_bytes()
            }
            ChangeFormat::Json => json::line(&json::members(
                header.as_ref(),
                added,
                members,
                &Priorities::default(),
                self.hex,
            )),
            ChangeFormat::Protobuf => {
                let members = members.to_vec();
                match added.cloned() {
                    Some(added) => {
                        MemberAddResponse { header, member: Some(added), members }.encode_to_vec()
                    }
                    // The responses to the other changes have the same fields.
                    None => MemberRemoveResponse { header, members }.encode_to_vec(),
                }
            }
        }
    }

    /// Formats the response to a downgrade request. `action` is `validate`, `enable` or `cancel`.
    pub(crate) fn downgrade(self, action: &str, response: &DowngradeResponse) -> Vec<u8> {
        match self.format {
            ChangeFormat::Simple => {
                format!("Downgrade {action} success, cluster version {}\n", response.version)
                    .into_bytes()
            }
            ChangeFormat::Json => json::line(&json::downgrade(response)),
            ChangeFormat::Protobuf => response.encode_to_vec(),
        }
    }

    pub(crate) fn moved_leader(self, from: u64, to: u64) -> Vec<u8> {
        match self.format {
            ChangeFormat::Simple => {
                format!("Leadership transferred from {from:x} to {to:x}\n").into_bytes()
            }
            // The response is empty.
            ChangeFormat::Json => json::line("{}"),
            ChangeFormat::Protobuf => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
