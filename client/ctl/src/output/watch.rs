//! The output of the command `watch`.

use tenure_api::pb::etcdserverpb::WatchResponse;

use super::{Format, fields, json, simple};
use crate::options::Options;
use crate::{Failure, exit};

/// The output formats that `watch` supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchFormat {
    Simple,
    Json,
    Fields,
}

/// A formatter for the responses of a watch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchPrinter {
    format: WatchFormat,
    hex: bool,
}

impl WatchPrinter {
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let refuse = |name| {
            Err(Failure::new(exit::BAD_FEATURE, format!("{name} not supported as output format")))
        };
        let format = match options.write_out {
            Format::Simple => WatchFormat::Simple,
            Format::Json => WatchFormat::Json,
            Format::Fields => WatchFormat::Fields,
            Format::Table => return refuse("table"),
            Format::Protobuf => return refuse("protobuf"),
        };
        Ok(Self { format, hex: options.hex })
    }

    pub(crate) fn response(self, response: &WatchResponse) -> Vec<u8> {
        match self.format {
            WatchFormat::Simple => {
                simple::Writer::new(self.hex, false).events(&response.events).done()
            }
            WatchFormat::Json => json::line(&json::watch(response)),
            WatchFormat::Fields => fields::Writer::new(self.hex).watch(response).done(),
        }
    }
}
