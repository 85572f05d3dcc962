//! The output of lease commands.

use std::fmt::Write as _;

use tenure_api::pb::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
};

use super::{Format, fields, json};
use crate::options::Options;
use crate::stdout::one_line;
use crate::{Failure, exit};

/// The output formats that the lease commands support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseFormat {
    Simple,
    Json,
    Fields,
}

/// A formatter for the responses of the lease commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasePrinter {
    format: LeaseFormat,
    hex: bool,
}

impl LeasePrinter {
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let refuse = |name| {
            Err(Failure::new(exit::BAD_FEATURE, format!("{name} not supported as output format")))
        };
        let format = match options.write_out {
            Format::Simple => LeaseFormat::Simple,
            Format::Json => LeaseFormat::Json,
            Format::Fields => LeaseFormat::Fields,
            Format::Table => return refuse("table"),
            Format::Protobuf => return refuse("protobuf"),
        };
        Ok(Self { format, hex: options.hex })
    }

    pub(crate) fn granted(self, response: &LeaseGrantResponse) -> Vec<u8> {
        let &LeaseGrantResponse { ref header, id, ttl, .. } = response;
        match self.format {
            LeaseFormat::Simple => {
                format!("lease {id:016x} granted with TTL({ttl}s)\n").into_bytes()
            }
            LeaseFormat::Json => json::line(&json::granted_lease(response)),
            LeaseFormat::Fields => fields::Writer::new(self.hex)
                .lease(header.as_ref(), Some(id), &[("TTL", ttl)])
                .done(),
        }
    }

    pub(crate) fn revoked(self, id: i64, response: &LeaseRevokeResponse) -> Vec<u8> {
        match self.format {
            LeaseFormat::Simple => format!("lease {id:016x} revoked\n").into_bytes(),
            LeaseFormat::Json => json::line(&json::revoked_lease(response)),
            LeaseFormat::Fields => {
                fields::Writer::new(self.hex).lease(response.header.as_ref(), None, &[]).done()
            }
        }
    }

    pub(crate) fn kept_alive(self, response: &LeaseKeepAliveResponse) -> Vec<u8> {
        let &LeaseKeepAliveResponse { ref header, id, ttl } = response;
        match self.format {
            LeaseFormat::Simple => {
                format!("lease {id:016x} keepalived with TTL({ttl})\n").into_bytes()
            }
            LeaseFormat::Json => json::line(&json::renewed_lease(response)),
            LeaseFormat::Fields => fields::Writer::new(self.hex)
                .lease(header.as_ref(), Some(id), &[("TTL", ttl)])
                .done(),
        }
    }

    pub(crate) fn time_to_live(
        self,
        response: &LeaseTimeToLiveResponse,
        with_keys: bool,
    ) -> Vec<u8> {
        let &LeaseTimeToLiveResponse { ref header, id, ttl, granted_ttl, ref keys } = response;
        match self.format {
            LeaseFormat::Simple if granted_ttl == 0 && ttl == -1 => {
                format!("lease {id:016x} already expired\n").into_bytes()
            }
            LeaseFormat::Simple => {
                let mut line =
                    format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)")
                        .into_bytes();
                if with_keys {
                    line.extend_from_slice(b", attached keys([");
                    line.extend_from_slice(&one_line(&keys.join(&b' ')));
                    line.extend_from_slice(b"])");
                }
                line.push(b'\n');
                line
            }
            LeaseFormat::Json => json::line(&json::lease_time_to_live(response)),
            LeaseFormat::Fields => {
                let numbers = [("TTL", ttl), ("GrantedTTL", granted_ttl)];
                fields::Writer::new(self.hex)
                    .lease(header.as_ref(), Some(id), &numbers)
                    .keys(keys)
                    .done()
            }
        }
    }

    pub(crate) fn leases(self, response: &LeaseLeasesResponse) -> Vec<u8> {
        let ids = response.leases.iter().map(|lease| lease.id);
        match self.format {
            LeaseFormat::Simple => {
                let mut text = format!("found {} leases\n", response.leases.len());
                for id in ids {
                    writeln!(text, "{id:016x}").expect("a String takes everything");
                }
                text.into_bytes()
            }
            LeaseFormat::Json => json::line(&json::leases(response)),
            LeaseFormat::Fields => {
                let writer =
                    fields::Writer::new(self.hex).lease(response.header.as_ref(), None, &[]);
                ids.fold(writer, fields::Writer::lease_id).done()
            }
        }
    }
}
