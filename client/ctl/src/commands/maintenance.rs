//! The commands `alarm`, `defrag` and `downgrade`.

use std::time::Instant;

use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_api::pb::etcdserverpb::downgrade_request::DowngradeAction;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DowngradeRequest,
};

use crate::commands::cluster::endpoints;
use crate::connection::{self, Kind};
use crate::options::Options;
use crate::output::ChangePrinter;
use crate::{Failure, exit, print, stderr};

/// Arguments of `defrag`.
#[derive(Clone, Debug, clap::Args)]
pub struct DefragArguments {
    /// Use all members of the cluster instead of the endpoints
    #[arg(long)]
    cluster: bool,
}

/// Arguments of `downgrade validate` and `downgrade enable`.
#[derive(Clone, Debug, clap::Args)]
pub struct DowngradeArguments {
    /// The etcd version before the cluster's, such as 3.6
    pub(crate) target_version: String,
}

/// Runs `tenure downgrade`.
pub(crate) async fn downgrade(
    options: &Options,
    action: DowngradeAction,
    target_version: &str,
) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let request = DowngradeRequest { action: action.into(), version: target_version.to_owned() };
    let call =
        async |connection| MaintenanceClient::new(connection).downgrade(request.clone()).await;
    let response = connection::request(options, Kind::Write, call).await?.into_inner();
    print(&printer.downgrade(&action.as_str_name().to_ascii_lowercase(), &response))
}

/// Runs `tenure alarm list`.
pub(crate) async fn list_alarms(options: &Options) -> Result<(), Failure> {
    show(&ask(options, AlarmRequest::default()).await?)
}

/// Runs `tenure alarm disarm`: disarms all active alarms, and prints them.
pub(crate) async fn disarm(options: &Options) -> Result<(), Failure> {
    let action = AlarmAction::Deactivate.into();
    let mut disarmed = AlarmResponse::default();
    for alarm in ask(options, AlarmRequest::default()).await?.alarms {
        let request = AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm };
        disarmed.alarms.extend(ask(options, request).await?.alarms);
    }
    show(&disarmed)
}

async fn ask(options: &Options, request: AlarmRequest) -> Result<AlarmResponse, Failure> {
    let call = async |connection| MaintenanceClient::new(connection).alarm(request).await;
    Ok(connection::request(options, Kind::Read, call).await?.into_inner())
}

fn show(response: &AlarmResponse) -> Result<(), Failure> {
    let line = |alarm: &tenure_api::pb::etcdserverpb::AlarmMember| {
        format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name())
    };
    let lines: Vec<String> = response.alarms.iter().map(line).collect();
    if lines.is_empty() { Ok(()) } else { print(format!("{}\n", lines.join("\n")).as_bytes()) }
}

/// Runs `tenure defrag`. The command matters only for etcd servers, since Tenure has nothing to
/// defragment.
pub(crate) async fn defragment(
    options: &Options,
    arguments: &DefragArguments,
) -> Result<(), Failure> {
    let mut has_failed = false;
    for endpoint in endpoints(options, arguments.cluster).await? {
        let began = Instant::now();
        let call = async |connection| {
            MaintenanceClient::new(connection).defragment(DefragmentRequest {}).await
        };
        let result = endpoint.request(options, call).await;
        let endpoint = endpoint.url;
        match result {
            Ok(_) => {
                let took = began.elapsed();
                print(
                    format!("Finished defragmenting etcd member[{endpoint}]. took {took:?}\n")
                        .as_bytes(),
                )?;
            }
            Err(error) => {
                stderr::print_line(&format!(
                    "Failed to defragment etcd member[{endpoint}]. ({error})"
                ));
                has_failed = true;
            }
        }
    }
    if has_failed { Err(Failure::silent(exit::ERROR)) } else { Ok(()) }
}
