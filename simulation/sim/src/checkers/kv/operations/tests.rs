//! Tests of the checker of operations. Each test uses a real store to violate one rule.

use tenure_raft::Payload;
use tenure_store::{Command, Store};

use super::*;
use crate::workload;

/// A test fixture with the clients' operations, a real store and the checker.
struct Fixture {
    clients: workload::Operations,
    checker: Operations,
    store: Store,
    index: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let clients = workload::Operations::new(8);
        let checker = Operations::default();
        Fixture { clients, checker, store: Store::new(), index: 0 }
    }

    fn begin(&mut self, action: Action) -> (OperationId, Option<Command>) {
        let (id, command) = self.clients.begin(action, None);
        self.checker.on_invoked(id, action, false);
        (id, command)
    }

    fn commit(&mut self, command: &Command) -> (CheckResult, tenure_store::Applied) {
        // A header of version 1, at feature level 1.
        let mut bytes = [&[1, 1][..], &[0; 26]].concat();
        command.encode(&mut bytes);
        self.index += 1;
        let (_, content) = self.clients.content_of(&Payload::Command(bytes.into()));
        (
            self.checker.on_committed(&Judge::default(), self.index, 0, None, &content),
            self.store.apply(self.index, command),
        )
    }

    fn put(&mut self) -> (OperationId, Command) {
        let (id, command) = self.begin(Action::Put { key: 0 });
        (id, command.unwrap())
    }

    /// Performs a put from invocation to response, and asserts that the checker accepts it.
    fn done(&mut self) {
        let (id, command) = self.put();
        let (verdict, applied) = self.commit(&command);
        verdict.unwrap();
        self.checker
            .on_written(&Judge::default(), id, &applied.result, applied.revision, u64::MAX)
            .unwrap();
        self.checker.on_completed(id);
    }

    /// Serves the read `id` from `state`, and returns the checker's verdict.
    fn read(&mut self, id: OperationId, state: &Snapshot) -> CheckResult {
        let range = self.clients.action(id).to_range().unwrap();
        self.checker.on_read(&Judge::default(), id, state, &state.range(&range))
    }
}

fn rule(verdict: CheckResult) -> &'static str {
    verdict.unwrap_err().checker
}

#[test]
fn acknowledgement_of_an_uncommitted_write_is_detected() {
    let mut fixture = Fixture::new();
    let (id, command) = fixture.put();
    let response = fixture.store.apply(1, &command);
    assert_eq!(
        rule(fixture.checker.on_written(
            &Judge::default(),
            id,
            &response.result,
            response.revision,
            u64::MAX
        )),
        Rule::AcknowledgedWritesPresent.name()
    );
}

#[test]
fn a_second_execution_is_detected() {
    let mut fixture = Fixture::new();
    let (_, command) = fixture.put();
    fixture.commit(&command).0.unwrap();
    assert_eq!(rule(fixture.commit(&command).0), Rule::ExecutedAtMostOnce.name());
}

#[test]
fn an_execution_after_a_refusal_and_a_refusal_after_an_execution_are_detected() {
    let mut fixture = Fixture::new();
    let (id, command) = fixture.put();
    fixture.checker.on_failed(&Judge::default(), id, Failure::NoLeader).unwrap();
    assert_eq!(rule(fixture.commit(&command).0), Rule::ExecutedAtMostOnce.name());

    let mut fixture = Fixture::new();
    let (id, command) = fixture.put();
    fixture.commit(&command).0.unwrap();
    fixture.checker.on_failed(&Judge::default(), id, Failure::TimedOut).unwrap();
    assert_eq!(
        rule(fixture.checker.on_failed(&Judge::default(), id, Failure::LeaderChanged)),
        Rule::ExecutedAtMostOnce.name()
    );
}

#[test]
fn another_clients_response_is_detected() {
    let mut fixture = Fixture::new();
    let (one, first) = fixture.put();
    let (_, second) = fixture.put();
    fixture.commit(&first).0.unwrap();
    let (_, other) = fixture.commit(&second);
    assert_eq!(
        rule(fixture.checker.on_written(
            &Judge::default(),
            one,
            &other.result,
            other.revision,
            u64::MAX
        )),
        Rule::Linearizability.name()
    );
}

#[test]
fn stale_read_is_detected_unless_it_began_before_the_write() {
    let mut fixture = Fixture::new();
    fixture.done();
    let before = fixture.store.snapshot();
    let (early, _) = fixture.begin(Action::Get { key: 0 });
    fixture.done();
    let (late, _) = fixture.begin(Action::Get { key: 0 });
    let (allowed, _) = fixture.begin(Action::GetStale { key: 0 });
    fixture.read(early, &before).unwrap();
    fixture.read(allowed, &before).unwrap();
    assert_eq!(rule(fixture.read(late, &before)), Rule::Linearizability.name());
}

#[test]
fn state_that_does_not_match_the_log_is_detected() {
    let mut fixture = Fixture::new();
    fixture.done();
    let mut other = Store::new();
    let command = Action::Put { key: 1 }.to_command(OperationId(0), 8).unwrap();
    let _ = other.apply(1, &command);
    let (id, _) = fixture.begin(Action::GetAll);
    assert_eq!(rule(fixture.read(id, &other.snapshot())), Rule::Linearizability.name());
    let member = NodeId::new(1).unwrap();
    assert_eq!(
        rule(fixture.checker.check_state(&Judge::default(), member, &other.snapshot())),
        Rule::AcknowledgedWritesPresent.name()
    );
}

#[test]
fn a_compaction_that_is_acknowledged_and_not_committed_is_detected() {
    let mut fixture = Fixture::new();
    fixture.done();
    let (id, command) = fixture.begin(Action::Compact { revision: 2 });
    let told = Ok(StoreResponse::Keys(KeyResponse::Compact));
    assert_eq!(
        rule(fixture.checker.on_written(&Judge::default(), id, &told, 2, u64::MAX)),
        Rule::AcknowledgedWritesPresent.name()
    );
    fixture.commit(&command.unwrap()).0.unwrap();
    assert!(fixture.checker.on_written(&Judge::default(), id, &told, 2, u64::MAX).is_ok());
    let (again, _) = fixture.begin(Action::Compact { revision: 2 });
    assert_eq!(
        rule(fixture.checker.on_written(&Judge::default(), again, &told, 2, u64::MAX)),
        Rule::AcknowledgedWritesPresent.name()
    );
}

#[test]
fn a_command_that_nobody_sent_is_detected() {
    let mut fixture = Fixture::new();
    let command = Action::Put { key: 1 }.to_command(OperationId(9), 8).unwrap();
    assert_eq!(rule(fixture.commit(&command).0), Rule::AcknowledgedWritesPresent.name());
}
