//! Checks a server's audit log: each line is JSON, and a member logs the end of a lease or a
//! session at most once, however often it replays the entry.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use tenure_workload::{Report, Rule};
use tokio::time::sleep;

use crate::server::Server;

const READ_INTERVAL: Duration = Duration::from_millis(500);
const ENDINGS: [&str; 5] =
    ["LeaseExpired", "LeaseEnded", "SessionExpired", "SessionEnded", "ZnodeExpired"];

/// Reads the audit log of `server` forever, in place of the thread that writes the file.
pub(crate) async fn check(server: Rc<Server>, report: Report) {
    let Some(log) = &server.audit else { return };
    let directory = || (server.directory_replacements.get(), server.member_id());
    let mut endings = BTreeSet::new();
    loop {
        let before = directory();
        sleep(READ_INTERVAL).await;
        // With another data directory, a server cannot know which entries it has applied before.
        let is_replaced = directory() != before;
        if is_replaced {
            endings.clear();
        }
        for text in log.take(Duration::ZERO).lines.lines() {
            let line: Value = serde_json::from_str(text).unwrap_or_default();
            let is_complete = ["time", "member", "call", "result"].map(|it| line[it].is_string());
            report.require(is_complete == [true; 4], Rule::AuditLineIsJson, || text.to_owned());
            if !ENDINGS.iter().any(|&call| line["call"] == call) {
                continue;
            }
            if is_replaced {
                report
                    .skip(Rule::EndingLoggedOnce, "the line may be from either of two directories");
            } else {
                let id = ["lease", "session", "revision", "writes"].map(|it| line[it].to_string());
                report.require(endings.insert(id), Rule::EndingLoggedOnce, || text.to_owned());
            }
        }
    }
}
