//! The commands on a terminal, which util-linux's `script` provides.

use std::io::{PipeWriter, Write, pipe};

use tempfile::TempDir;
use tenure_launcher::free_ports;

use super::tenure_at;
use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};

/// A name that would change the colour, and add a line.
const NAME: &str = "\x1b[31mred\nforged";
const SHOWN_NAME: &str = r"\x1b[31mred\nforged";

/// A shell script that runs on a terminal of its own.
struct Terminal {
    process: Process,
    keyboard: PipeWriter,
    _directory: TempDir,
}

impl Terminal {
    /// Starts `script`, in which `$T` is the binary.
    fn start(cluster: &Cluster, script: &str) -> Terminal {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (keys, keyboard) = pipe().expect("a pipe");
        let mut command = tenure_launcher::command("script");
        command.args(["--quiet", "--flush", "--return", "--command", script, "/dev/null"]);
        command.env("SHELL", "/bin/sh").env("T", tenure().get_program()).env("NAME", NAME);
        command.env("TENURE_ENDPOINTS", cluster.endpoints()).stdin(keys);
        let process = Process::start(command, &directory.path().join("screen"));
        Terminal { process, keyboard, _directory: directory }
    }

    /// Waits until the terminal shows `text`, and then types `keys`.
    async fn respond(&mut self, text: &str, keys: &str) {
        eventually(text, async || self.process.log().contains(text).then_some(())).await;
        self.keyboard.write_all(keys.as_bytes()).expect("it reads");
    }

    /// Waits until the script has ended, and returns what the terminal has shown.
    async fn screen(mut self) -> String {
        self.process.ended().await;
        self.process.log().replace("\r\n", "\n")
    }
}

#[tokio::test]
async fn a_job_borrows_the_terminal() {
    let cluster = Cluster::with_flags(1, &[]).await;
    // The second job is in a pipeline, so it gets the terminal only when it reads.
    let script = r"$T lock job -- sh -c 'read a; echo got $a'
                   $T lock job -- sh -c 'read b; echo got $b' | cat
                   read c; echo got $c";
    let mut terminal = Terminal::start(&cluster, script);
    terminal.respond("", "one\ntwo\nthree\n").await;
    let screen = terminal.screen().await;
    assert!(screen.ends_with("got one\ngot two\ngot three\n"), "{screen}");
}

#[tokio::test]
async fn ctrl_z_suspends_a_job_and_fg_resumes_it() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let script = r"set -m
                   $T lock job --ttl=600 -- sh -c 'read a; echo got $a; read b; echo got $b'
                   echo suspended; fg > /dev/null; echo status $?";
    let mut terminal = Terminal::start(&cluster, script);
    terminal.respond("", "one\n").await;
    terminal.respond("got one", "\x1a").await;
    terminal.respond("suspended", "two\n").await;
    let screen = terminal.screen().await;
    assert!(screen.ends_with("got two\nstatus 0\n"), "{screen}");
}

#[tokio::test]
async fn ctrl_c_interrupts_a_job_and_the_script_around_it() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let script = r"trap 'echo interrupted' INT
                   $T lock job --ttl=600 -- sh -c 'sleep 600 & read a; echo got $a; read b'
                   $T lease list";
    let mut terminal = Terminal::start(&cluster, script);
    terminal.respond("", "one\n").await;
    terminal.respond("got one", "\x03").await;
    let screen = terminal.screen().await;
    assert!(screen.ends_with("interrupted\nfound 0 leases\n"), "{screen}");
}

#[tokio::test]
async fn a_terminal_gets_users_text_escaped_and_a_pipe_gets_its_bytes() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    crate::zookeeper::start(&mut cluster, port).await;
    let at = cluster.endpoints();
    let granted = tenure_at(&at, &["lease", "grant", "600"], "");
    let lease = granted.split(' ').nth(1).expect("an id");
    tenure_at(&at, &["put", NAME, "a: 1\n\tb: \x1b[2J\u{9b}", "--lease", lease], "");
    let zk = format!("$T zk --server=127.0.0.1:{port}");
    let script = format!(
        r#"$T get "$NAME"; $T lease timetolive {lease} --keys
           $T user add "$NAME" --no-password; $T role add "$NAME"
           $T role grant-permission "$NAME" read "$NAME"; $T user grant-role "$NAME" "$NAME"
           $T user list; $T role list; $T user get "$NAME"; $T user get "$NAME" --detail
           {zk} create /a "$(printf '\033[2J')" --acl=world:anyone:ra --acl="digest:$NAME:hash:r"
           {zk} get /a; {zk} get-acl /a; $T get "$NAME" -w json; $T snapshot status "${{NAME%?forged}}""#
    );
    let screen = Terminal::start(&cluster, &script).screen().await;
    assert!(!screen.contains(['\x1b', '\u{9b}']) && !screen.contains("\nforged"), "{screen:?}");
    assert!(screen.starts_with(&format!("{SHOWN_NAME}\na: 1\n\tb: \\x1b[2J\\u009b\n")), "{screen}");
    assert!(screen.contains(&format!("\ndigest:{SHOWN_NAME}:")), "{screen}");
    assert_eq!(screen.matches(SHOWN_NAME).count(), 15, "{screen}");

    assert_eq!(tenure_at(&at, &["get", NAME], ""), format!("{NAME}\na: 1\n\tb: \x1b[2J\u{9b}\n"));
    assert_eq!(tenure_at(&at, &["user", "list"], ""), format!("{NAME}\n"));
}
