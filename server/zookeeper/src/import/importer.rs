//! Performs the [steps](super::hand_over) of a migration on the cluster. A [`Source`] performs
//! those on ZooKeeper.

use std::path::PathBuf;

use futures_util::future::join_all;
use tenure_store::znodes::Rehearsal;

use super::Database;
use super::ahead::{self, Ahead};
use super::hand_over::{Plan, Report, State, Step, Verdict};
use super::members::{Members, Outcome};
use crate::client::Client;
use crate::kerberos;
use crate::options::Address;

/// The error of a step that was interrupted.
pub const INTERRUPTED: &str = "interrupted";

/// ZooKeeper's side of a migration, and the operator who watches it. Errors are messages for the
/// operator. Any future may be dropped.
#[expect(async_fn_in_trait, reason = "a migration runs on one thread")]
pub trait Source {
    /// Reads the tree, and proves that it is ZooKeeper's.
    async fn prove(&mut self) -> Result<(), String>;

    /// Stops ZooKeeper, proves that it has stopped, and reads the end of its log.
    async fn stop(&mut self) -> Result<(), String>;

    /// Ends whatever a dropped future has started.
    async fn cancel(&mut self) -> Result<(), String>;

    /// The state that has been read. Called only after `prove` or `stop` has succeeded.
    fn database(&self) -> &Database;

    /// Returns the addresses at which the members must serve: at least at one of each group.
    fn addresses(&self) -> Vec<Vec<Address>>;

    /// Uses a rehearsal, at whose `addresses` all logins have succeeded. It ends with this future.
    async fn rehearse(&mut self, addresses: &[Address]);

    /// Notes that a step begins.
    fn on_step(&mut self, step: Step);

    /// Notes why it is not yet known which system may run.
    fn on_obstacle(&mut self, why: &str);
}

/// The settings of a migration.
pub struct Importer {
    /// The cluster that takes over.
    pub members: Members,
    /// The order of the steps.
    pub plan: Plan,
    /// The way in which the members serve the rehearsal.
    pub rehearsal: Rehearsal,
    /// The `USER:PASSWORD` with which the importing session authenticates.
    pub digest: Option<String>,
    /// The keytab for the rehearsal's Kerberos logins; `None` for the user's ticket cache.
    pub keytab: Option<PathBuf>,
}

/// The result of a migration.
pub struct Ending {
    /// The system that may run now.
    pub verdict: Verdict,
    /// The error of the last step that has failed.
    pub error: Option<String>,
    /// The znodes that were imported ahead.
    pub ahead: Ahead,
}

struct Run<'a, S> {
    importer: &'a Importer,
    source: &'a mut S,
    /// The importing session. Its end undoes an incomplete import.
    session: Option<Client>,
    ahead: Ahead,
}

impl Importer {
    /// Runs a migration. A step fails if a future of `interrupt` completes first.
    pub async fn run(&self, source: &mut impl Source, mut interrupt: impl AsyncFnMut()) -> Ending {
        let mut run = Run { importer: self, source, session: None, ahead: Ahead::default() };
        let mut state = State::FIRST;
        let mut error: Option<String> = None;
        loop {
            let step = match state {
                State::At(step) => step,
                State::Ended(verdict) => return Ending { verdict, error, ahead: run.ahead },
            };
            run.source.on_step(step);
            if let (Step::Fence, Some(why)) = (step, &error) {
                run.source.on_obstacle(why);
            }
            let result = tokio::select! {
                // A signal that has come during blocking work must prevent the next step.
                biased;
                () = interrupt(), if !matches!(step, Step::CleanUp(_)) => Err(INTERRUPTED.to_owned()),
                result = run.perform(step) => result,
            };
            let report = result.unwrap_or_else(|why| {
                error = Some(why);
                Report::Failed
            });
            state = self.plan.after(step, report);
        }
    }

    async fn open_session(&self) -> Result<Client, String> {
        let opened = async {
            let mut client = self.members.connect(&self.members.import_ports).await?;
            if let Some(credentials) = &self.digest {
                client.authenticate(credentials).await?;
            }
            Ok(client)
        };
        opened.await.map_err(|error: crate::ClientError| {
            format!(
                "cannot open a session (the cluster may have no leader, or be importing): {error}"
            )
        })
    }

    /// Logs in at one of `addresses`, which are ports of a rehearsal. Returns that address.
    async fn log_in(&self, addresses: &[Address]) -> Result<Address, String> {
        let mut client = self.members.await_session(addresses).await?;
        let address = client.address().clone();
        let login = async {
            let Some(principal) = self.members.principal(&address).await? else { return Ok(()) };
            kerberos::log_in(&mut client, &principal, self.keytab.as_deref()).await
        };
        let result = login.await;
        client.close().await;
        result.map_err(|why| format!("cannot log in at {address}: {why}"))?;
        Ok(address)
    }
}

impl<S: Source> Run<'_, S> {
    async fn perform(&mut self, step: Step) -> Result<Report, String> {
        let Run { importer: Importer { members, .. }, source, session, .. } = self;
        match step {
            Step::Settle | Step::Fence => {
                // A late response on this connection would not be understood.
                *session = None;
                if members.settle(|why| source.on_obstacle(why)).await == Outcome::HandedOver {
                    return Ok(Report::HandedOver);
                }
            }
            Step::Prove => source.prove().await?,
            Step::Rehearse => self.rehearse().await?,
            Step::ImportAhead => {
                let client = session.insert(self.importer.open_session().await?);
                ahead::begin(source.database(), client).await?;
                self.ahead = Ahead::of(source.database());
            }
            Step::Stop => {
                let stopped = importing(session).keep_alive(source.stop()).await;
                stopped.map_err(|error| error.to_string())??;
            }
            Step::ImportRest => {
                members.check_ports(importing(session).address()).await?;
                self.ahead.send_rest(source.database(), importing(session)).await?;
            }
            Step::Commit => ahead::hand_over(source.database(), importing(session)).await?,
            Step::AwaitService => self.await_service().await?,
            Step::CleanUp(_) => {
                let cancelled = source.cancel().await;
                self.close().await;
                cancelled?;
            }
        }
        Ok(Report::Done)
    }

    async fn rehearse(&mut self) -> Result<(), String> {
        let Run { importer, source, session, .. } = self;
        let moved = |group: Vec<Address>| {
            group.iter().map(|it| it.with_port_offset(importer.rehearsal.port_offset)).collect()
        };
        let groups: Vec<Vec<_>> =
            source.addresses().into_iter().map(moved).collect::<Result<_, _>>()?;
        let client = session.insert(importer.open_session().await?);
        ahead::begin(source.database(), client).await?;
        ahead::rehearse(source.database(), importer.rehearsal, client).await?;
        let trial = async {
            let logins = join_all(groups.iter().map(|group| importer.log_in(group))).await;
            let addresses = all(logins).map_err(|errors| {
                format!(
                    "the rehearsal has failed; see the members' logs, and check that their ports at \
                     --rehearsal-port-offset are free and can be reached: {errors}"
                )
            })?;
            source.rehearse(&addresses).await;
            Ok::<_, String>(())
        };
        client.keep_alive(trial).await.map_err(|error| error.to_string())??;
        self.close().await;
        Ok(())
    }

    async fn await_service(&mut self) -> Result<(), String> {
        self.close().await;
        let members = &self.importer.members;
        let groups = self.source.addresses();
        let sessions = groups.iter().map(async |group| {
            members.await_session(group).await?.close().await;
            Ok(())
        });
        let served = all(join_all(sessions).await).map(drop);
        served.map_err(|errors| {
            format!("some clients are not served; see the members' logs: {errors}")
        })
    }

    async fn close(&mut self) {
        if let Some(client) = self.session.take() {
            client.close().await;
        }
    }
}

fn importing(session: &mut Option<Client>) -> &mut Client {
    session.as_mut().expect("the import ahead has opened a session")
}

/// Returns all values, or else all errors as one message.
fn all<T>(results: Vec<Result<T, String>>) -> Result<Vec<T>, String> {
    let errors: Vec<&str> =
        results.iter().filter_map(|it| it.as_ref().err()).map(String::as_str).collect();
    if errors.is_empty() {
        Ok(results.into_iter().flatten().collect())
    } else {
        Err(errors.join("; "))
    }
}
