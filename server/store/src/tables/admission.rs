//! The rules for rejecting commands while an alarm is active.

use super::alarms::Alarms;
use crate::{
    AlarmKind, CallerCommand, ClusterCommand, Command, KeyCommand, LeaseCommand, Rejection,
    RequestOp, SessionCommand, TxnRequest,
};

impl Alarms {
    /// Checks that the command may be executed while these alarms are active. As in etcd, lack of
    /// space is reported before corruption.
    pub(super) fn admit(&self, command: &Command) -> Result<(), Rejection> {
        let has = |kind| self.iter().any(|alarm| alarm.kind == kind);
        if *command.repeated().unwrap_or(command) == Command::Cluster(ClusterCommand::NoSpace) {
            Err(Rejection::NoSpace)
        } else if self.iter().len() == 0 {
            Ok(())
        } else if has(AlarmKind::NoSpace) && command.needs_space() {
            Err(Rejection::NoSpace)
        } else if has(AlarmKind::Corrupt) && command.is_write() {
            Err(Rejection::Corrupt)
        } else {
            Ok(())
        }
    }
}

impl Command {
    /// Returns the command to propose instead of this one when there is no space for it; `None`
    /// unless the command is an exactly-once write or a batch of ZooKeeper requests.
    ///
    /// If the exactly-once write was executed before, its substitute gets the response of that
    /// execution; otherwise it is rejected for lack of space. In a ZooKeeper batch, the operations
    /// that need space fail.
    #[must_use]
    pub fn without_space(&self) -> Option<Command> {
        let no_space = || Box::new(Command::Cluster(ClusterCommand::NoSpace));
        match self {
            Command::Sessions(once) => {
                Some(Command::Sessions(SessionCommand { command: no_space(), ..*once }))
            }
            Command::Keyed(_) => Some(Command::Keyed(no_space())),
            Command::AsUser(CallerCommand { caller, command }) => {
                let command = Box::new(command.without_space()?);
                Some(Command::AsUser(CallerCommand { caller: caller.clone(), command }))
            }
            Command::Znodes(command) => command.without_space().map(Command::Znodes),
            _ => None,
        }
    }

    /// Whether the command can make the state notably larger. Deletes and compactions do not count,
    /// since they are the way to free a full disk.
    pub fn needs_space(&self) -> bool {
        match self {
            Command::Keys(KeyCommand::Put(_)) | Command::Leases(LeaseCommand::Grant { .. }) => true,
            Command::Keys(KeyCommand::Txn(txn)) => has_puts(txn),
            Command::Keys(KeyCommand::DeleteRange(_) | KeyCommand::Compact { .. })
            | Command::Leases(
                LeaseCommand::Revoke { .. }
                | LeaseCommand::Renew { .. }
                | LeaseCommand::Expire { .. },
            )
            | Command::Cluster(_)
            | Command::Quotas(_)
            | Command::Users(_) => false,
            Command::Znodes(command) => command.needs_space(),
            Command::Sessions(SessionCommand { command, .. })
            | Command::Keyed(command)
            | Command::AsUser(CallerCommand { command, .. }) => command.needs_space(),
        }
    }

    /// Whether the command is a client's change of keys or leases, which a corruption alarm blocks.
    fn is_write(&self) -> bool {
        match self {
            Command::Keys(_)
            | Command::Leases(LeaseCommand::Grant { .. } | LeaseCommand::Revoke { .. }) => true,
            Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
            | Command::Cluster(_)
            | Command::Quotas(_)
            | Command::Users(_)
            | Command::Znodes(_) => false,
            Command::Sessions(SessionCommand { command, .. })
            | Command::Keyed(command)
            | Command::AsUser(CallerCommand { command, .. }) => command.is_write(),
        }
    }
}

fn has_puts(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match operation {
        RequestOp::Put(_) => true,
        RequestOp::Txn(txn) => has_puts(txn),
        RequestOp::Range(_) | RequestOp::DeleteRange(_) | RequestOp::Unset => false,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Alarm, MAX_ALARMS};
    use crate::{DeleteRangeRequest, PutRequest, Store};

    fn put() -> Command {
        Command::put(PutRequest { key: Bytes::from_static(b"a"), ..PutRequest::default() })
    }

    fn delete() -> Command {
        Command::delete_range(DeleteRangeRequest {
            key: Bytes::from_static(b"a"),
            ..DeleteRangeRequest::default()
        })
    }

    fn once(serial: u64, command: Command) -> Command {
        Command::Sessions(SessionCommand {
            session: 7,
            serial,
            check: None,
            command: Box::new(command),
        })
    }

    /// Applies the commands in order, and returns the rejection of each. Also checks that each
    /// survives encoding and decoding.
    fn refusals<const N: usize>(
        store: &mut Store,
        commands: [Command; N],
    ) -> [Option<Rejection>; N] {
        commands.map(|command| {
            let mut bytes = Vec::new();
            command.encode(&mut bytes);
            assert_eq!(Command::decode(&Bytes::from(bytes)).as_ref(), Ok(&command));
            store.apply(store.applied_index() + 1, &command).result.err()
        })
    }

    fn raise(kind: AlarmKind) -> Command {
        Command::Cluster(ClusterCommand::Raise(Alarm { kind, member: 3 }))
    }

    #[test]
    fn without_space_only_commands_that_add_data_are_rejected() {
        let mut store = Store::new();
        let lease = || Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 60 });
        let refused = refusals(
            &mut store,
            [lease(), once(1, put()), raise(AlarmKind::NoSpace), put(), delete(), lease()],
        );
        let no_space = Some(Rejection::NoSpace);
        assert_eq!(refused, [None, None, None, no_space, None, no_space]);
        // A write that was executed before the alarm keeps its response; a refused one can be
        // repeated later.
        assert_eq!(refusals(&mut store, [once(1, put()), once(2, put())]), [None, no_space]);
        let replaced = [once(1, put()), once(2, put())]
            .map(|write| write.without_space().expect("a session's"));
        assert_eq!(refusals(&mut store, replaced), [None, no_space]);
        let disarm =
            Command::Cluster(ClusterCommand::Disarm(Alarm { kind: AlarmKind::NoSpace, member: 3 }));
        assert_eq!(refusals(&mut store, [disarm, once(2, put())]), [None, None]);
        assert_eq!(store.revision(), 4, "each put was executed once");
    }

    #[test]
    fn corrupt_alarm_rejects_writes() {
        let mut store = Store::new();
        let revoke = Command::Leases(LeaseCommand::Revoke { id: 7 });
        let corrupt = Some(Rejection::Corrupt);
        let refused = refusals(&mut store, [raise(AlarmKind::Corrupt), put(), delete(), revoke]);
        assert_eq!(refused, [None, corrupt, corrupt, corrupt]);
    }

    #[test]
    fn removing_a_member_clears_its_alarms() {
        let mut store = Store::new();
        assert_eq!(refusals(&mut store, [raise(AlarmKind::Diverged), put()]), [None, None]);
        assert_eq!(
            store.alarms().collect::<Vec<_>>(),
            [Alarm { kind: AlarmKind::Diverged, member: 3 }]
        );
        store.apply_removal(3, &[3]);
        assert_eq!(store.alarms().len(), 0);
    }

    #[test]
    fn the_number_of_alarms_is_bounded() {
        let mut alarms = Alarms::default();
        (0..1_000).for_each(|member| alarms.raise(Alarm { kind: AlarmKind::Corrupt, member }));
        assert_eq!(alarms.iter().len(), MAX_ALARMS);
    }
}
