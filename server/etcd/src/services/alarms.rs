//! The alarms that clients see: those in the replicated state, NOSPACE for each member that is
//! short of space, and CORRUPT for this member if it has lost values.
//!
//! Puts are rejected for as long as space is short, whether or not an operator disarms the alarm.
//! The alarm is still compatible with etcd's procedure (compact, defragment, disarm): see
//! [`NoSpaceAlarm`].

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_service::NoSpaceAlarm;
use tenure_store::{Access, Alarm, AlarmKind, ClusterCommand};
use tonic::Status;

use crate::convert::to_status;
use crate::handle::Handle;

/// Returns the active alarms that this member knows of, without duplicates.
pub(crate) fn active(status: &tenure_kv::Status, no_space: &NoSpaceAlarm) -> Vec<pb::AlarmMember> {
    let short = no_space.members(status);
    let short = short.iter().map(|id| Alarm { kind: AlarmKind::NoSpace, member: id.as_u64() });
    // Unlike a CORRUPT alarm in the state, this one blocks no writes: overwriting or deleting the
    // keys is the remedy.
    let lost = Alarm { kind: AlarmKind::Corrupt, member: status.replica.raft.id.as_u64() };
    let lost = status.has_lost_values.then_some(lost);
    let mut shown: Vec<pb::AlarmMember> = Vec::new();
    for alarm in short.chain(lost).chain(status.alarms.iter().copied()).map(show) {
        if !shown.contains(&alarm) {
            shown.push(alarm);
        }
    }
    shown
}

fn show(Alarm { kind, member }: Alarm) -> pb::AlarmMember {
    let alarm = match kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt | AlarmKind::Diverged => pb::AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: member, alarm: alarm.into() }
}

/// Whether a CORRUPT alarm marks the whole cluster's data as untrustworthy. The alarm of a single
/// diverged member does not count: that member stops, and the rest keep serving.
pub(crate) fn is_corrupt(status: &tenure_kv::Status) -> bool {
    status.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt)
}

/// Formats an alarm for the `errors` of a Status response as etcd does, in Go's text form of a
/// protobuf message.
pub(crate) fn text(alarm: &pb::AlarmMember) -> String {
    format!("memberID:{}  alarm:{}", alarm.member_id, alarm.alarm().as_str_name())
}

/// Serves an Alarm request: lists the alarms, raises an alarm, or disarms an alarm.
pub(crate) async fn alarm(
    handle: &Handle,
    request: &pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    let action = request.action();
    let member = request.member_id;
    let wanted = request.alarm();
    let kinds: &[AlarmKind] = match wanted {
        pb::AlarmType::None => &[],
        pb::AlarmType::Nospace => &[AlarmKind::NoSpace],
        pb::AlarmType::Corrupt => &[AlarmKind::Corrupt, AlarmKind::Diverged],
    };
    if action != AlarmAction::Get && !handle.service.knows_users() {
        return Err(ApiError::NotCaughtUp.into());
    }
    let access = if action == AlarmAction::Get { Access::AnyUser } else { Access::Root };
    handle.service.permit_here(access).await.map_err(to_status)?;
    let mut status = handle.status().await?;
    // This member may lack the latest alarms, so it catches up first; in etcd, even listing them
    // goes through the log. But a full disk or a lost value can prevent a member from catching up,
    // and that is exactly the alarm that the operator needs to see.
    let has_to_catch_up = match action {
        AlarmAction::Get => status.replica.short.is_empty() && !status.has_lost_values,
        AlarmAction::Activate => false,
        AlarmAction::Deactivate => true,
    };
    if has_to_catch_up {
        handle.read().await?;
        status = handle.status().await?;
    }
    let no_space = handle.service.no_space();
    let alarms = match action {
        AlarmAction::Get => {
            let is_wanted =
                |alarm: &pb::AlarmMember| wanted == pb::AlarmType::None || alarm.alarm() == wanted;
            active(&status, no_space).into_iter().filter(is_wanted).collect()
        }
        AlarmAction::Activate => {
            let raised = kinds.first().map(|&kind| Alarm { kind, member });
            if let Some(alarm) = raised {
                handle.execute(ClusterCommand::Raise(alarm), 0).await?;
            }
            raised.into_iter().map(show).collect()
        }
        AlarmAction::Deactivate => {
            let ours = |alarm: &Alarm| alarm.member == member && kinds.contains(&alarm.kind);
            let disarmed: Vec<Alarm> = status.alarms.iter().copied().filter(ours).collect();
            for &alarm in &disarmed {
                handle.execute(ClusterCommand::Disarm(alarm), 0).await?;
            }
            let is_meant =
                |alarm: &pb::AlarmMember| alarm.member_id == member && alarm.alarm() == wanted;
            let was_short = wanted == pb::AlarmType::Nospace
                && status.replica.short.iter().any(|id| id.as_u64() == member);
            // The alarm for lost values cannot be disarmed, so it must not be reported as disarmed.
            status.has_lost_values = false;
            let was_active = was_short || active(&status, no_space).iter().any(is_meant);
            if was_active && wanted == pb::AlarmType::Nospace {
                no_space.disarm(&status);
            }
            // As in etcd, the response names the alarm.
            was_active
                .then_some(pb::AlarmMember { member_id: member, alarm: wanted.into() })
                .into_iter()
                .collect()
        }
    };
    let header = Some(handle.responder_now().header(status.revision));
    Ok(pb::AlarmResponse { header, alarms })
}
