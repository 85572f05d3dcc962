//! Crashes at random moments inside a database's methods.
//!
//! A method cannot be interrupted from within its process. So a child process writes, syncs and
//! loads without end, and is stopped with `SIGSTOP` many times. While it is stopped, its files are
//! those that `SIGKILL` would leave.
//!
//! Only the calling test can open the database. The child therefore runs that test again, up to the
//! same call of the suite.

use std::cell::Cell;
use std::path::Path;
use std::process::{Child, Command, Stdio, exit};
use std::time::Duration;
use std::{env, fs, io, thread};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tenure_replica::{Batch, StateMachine};
use tenure_sim_cluster::Random;

use super::methods;
use super::script::{Label, Script};
use crate::directory::{Directory, Image};
use crate::reference::Subject;
use crate::report::Violation;

const CRASHES: u64 = 100;
/// The maximum number of attempts for each crash. An attempt fails if the child has not changed its
/// files since the previous crash.
const MAX_ATTEMPTS: u64 = 100;
/// The variables that tell the child which call of the suite it is for, and where its files are.
const CALL: &str = "TENURE_TESTKIT_CALL";
const CONTROL: &str = "TENURE_TESTKIT_CONTROL";
const DATABASE: &str = "TENURE_TESTKIT_DATABASE";

thread_local! {
    /// The number of times that the test on this thread has called the suite.
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

/// One call of the suite by a test.
pub(super) struct Test {
    call: String,
}

/// A child process, which is killed when this value is dropped.
struct Writer(Child);

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Test {
    /// Counts a call of the suite. In the child process for this call, never returns.
    pub(super) fn enter<M: StateMachine>(subject: &Subject<M>) -> Test {
        let call = CALLS.replace(CALLS.get() + 1).to_string();
        if let [Some(wanted), Some(control), Some(database)] =
            [CALL, CONTROL, DATABASE].map(env::var_os)
            && wanted == *call
        {
            // The standard input ends if the parent is killed.
            thread::spawn(|| exit(io::copy(&mut io::stdin(), &mut io::sink()).is_err().into()));
            let Err(error) = write_forever((subject.open)(database.as_ref()), control.as_ref());
            eprintln!("{error}");
            exit(1);
        }
        Test { call }
    }

    /// Runs `script` in a child process, and passes the files of each crash to `check`. Returns the
    /// number of crashes, which is 0 outside the thread of a `#[test]`.
    pub(super) fn run(
        self,
        script: &Script,
        check: &dyn Fn(&Image) -> Result<(), Violation>,
    ) -> Result<u64, Violation> {
        let thread = thread::current();
        let is_child = env::var_os(CALL).is_some();
        let Some(name) = thread.name().filter(|&name| name != "main" && !is_child) else {
            return Ok(0);
        };
        let control = Directory::new(true);
        let database = Directory::new(true);
        let failed = |error: io::Error| {
            let log = fs::read_to_string(control.path().join("log")).unwrap_or_default();
            Violation::Stopped(format!("the process that writes the database: {error}\n{log}"))
        };
        let writer = self.start(name, script, control.path(), database.path()).map_err(failed)?;
        let mut random = Random::stream(0, "crashes");
        let mut previous = Image::default();
        let mut crashes = 0;
        for _ in 0..CRASHES * MAX_ATTEMPTS {
            thread::sleep(Duration::from_micros(random.below(1_000)));
            let image = writer.capture(&database).map_err(failed)?;
            if image != previous {
                check(&image)?;
                previous = image;
                crashes += 1;
            }
            if crashes == CRASHES {
                break;
            }
        }
        Ok(crashes)
    }

    /// Starts the child, and waits until it has synced its first transaction.
    fn start(
        &self,
        test: &str,
        script: &Script,
        control: &Path,
        database: &Path,
    ) -> io::Result<Writer> {
        fs::write(control.join("script"), script.encode())?;
        let mut command = Command::new(env::current_exe()?);
        command.args([test, "--exact", "--include-ignored", "--nocapture"]);
        command.env(CALL, &self.call).env(CONTROL, control).env(DATABASE, database);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut writer = Writer(command.stderr(fs::File::create(control.join("log"))?).spawn()?);
        while !control.join("ready").exists() {
            if writer.0.try_wait()?.is_some() {
                let why = "it has ended early; call the simulation on the thread of a #[test]";
                return Err(io::Error::other(why));
            }
            thread::sleep(Duration::from_millis(2));
        }
        Ok(writer)
    }
}

impl Writer {
    /// Returns the files that a crash would leave now.
    fn capture(&self, directory: &Directory) -> io::Result<Image> {
        let pid = Pid::from_child(&self.0);
        kill_process(pid, Signal::STOP)?;
        let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        if !waitid(WaitId::Pid(pid), events)?.is_some_and(|status| status.stopped()) {
            return Err(io::Error::other("it has ended"));
        }
        let image = directory.capture();
        kill_process(pid, Signal::CONT)?;
        Ok(image)
    }
}

/// Runs the script's steps, and loads its snapshots in the way of a member that receives them.
fn write_forever<M: StateMachine>(
    mut database: M,
    control: &Path,
) -> io::Result<std::convert::Infallible> {
    let script = Script::decode(&fs::read(control.join("script"))?);
    let snapshots: Vec<u64> = script.snapshots.keys().copied().collect();
    let mut random = Random::stream(0, "writer");
    let methods = methods::<M>();
    let mut position = 0;
    loop {
        let is_end = position == script.steps.len() as u64;
        let replacement =
            (is_end || position > 0 && random.below(8) == 0).then(|| random.pick(&snapshots));
        position += u64::from(replacement.is_none());
        let batch = Batch::new(|transaction| {
            if replacement.is_none() {
                script.apply(transaction, position)?;
            }
            Ok(Label { position, replacement }.receipt())
        });
        (methods.write)(&mut database, batch)?;
        if position == 1 || replacement.is_some() {
            (methods.sync)(&mut database)?;
        }
        if position == 1 {
            fs::write(control.join("ready"), "")?;
        }
        if let Some(snapshot) = replacement {
            script.load(&mut database, snapshot)?;
            position = snapshot;
        }
    }
}
