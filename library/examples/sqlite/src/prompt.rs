//! The prompt, which stands in for an application's request handlers. It blocks only the main
//! thread; a server would run its queries with `spawn_blocking`.

use std::error::Error;
use std::io::{self, BufRead};

use replicated_sqlite::bank::{Bank, Command};
use rusqlite::Connection;
use tenure_runtime::{Member, NodeId, SessionId};
use tokio::fs::File;

const HELP: &str = "the requests are `open ID NAME BALANCE`, `deposit ACCOUNT AMOUNT`, `transfer \
                    ID PAYER PAYEE AMOUNT`, `accounts`, `transfers`, `members`, `add URL`, `remove \
                    ID` and `backup FILE`";
const ACCOUNTS: &str = "SELECT id || ' ' || name || ' ' || balance FROM account ORDER BY id";
const TRANSFERS: &str =
    "SELECT printf('%d %d %d %d', id, payer, payee, amount) FROM transfer ORDER BY id";

/// Answers each line of the standard input. A response ends with a line `ok` or `error: …`.
pub async fn run(member: &Member<Bank>, reader: Connection) -> io::Result<()> {
    let mut prompt = Prompt { member, reader, session: None, sequence: 0 };
    for line in io::stdin().lock().split(b'\n') {
        match prompt.handle(&line?).await {
            Ok(()) => println!("ok"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(())
}

struct Prompt<'a> {
    member: &'a Member<Bank>,
    reader: Connection,
    session: Option<SessionId>,
    sequence: u64,
}

impl Prompt<'_> {
    async fn handle(&mut self, line: &[u8]) -> Result<(), Box<dyn Error>> {
        let words: Vec<&str> = std::str::from_utf8(line)?.split_whitespace().collect();
        match words[..] {
            ["accounts"] => self.query(ACCOUNTS).await?,
            ["transfers"] => self.query(TRANSFERS).await?,
            ["members"] => {
                for member in self.member.members() {
                    let role = if member.is_learner { "learner" } else { "voter" };
                    println!("{:x} {} {role}", member.id.0, member.name);
                }
            }
            ["add", url] => println!("{:x}", self.member.add_member(url).await?.0),
            ["remove", id] => {
                self.member.remove_member(NodeId(u64::from_str_radix(id, 16)?.try_into()?)).await?;
            }
            ["backup", path] => {
                let mut file = File::create_new(path).await?;
                self.member.backup(&mut file).await?;
                file.sync_all().await?;
            }
            _ => println!("{}", self.propose(parse(&words)?).await?),
        }
        Ok(())
    }

    /// Applies a command exactly once, even if the leader fails meanwhile.
    async fn propose(&mut self, command: Command) -> Result<i64, Box<dyn Error>> {
        // The session is put back only if it has worked, which replaces an expired one.
        let session = match self.session.take() {
            Some(session) => session,
            None => self.member.open_session().await?,
        };
        self.sequence += 1;
        let output = self.member.propose_once(session, self.sequence, command).await?;
        self.session = Some(session);
        Ok(output?)
    }

    async fn query(&self, sql: &str) -> Result<(), Box<dyn Error>> {
        // After a linearizable read, the database has every write that has completed on any member.
        self.member.read(|_| ()).await?;
        for line in self.reader.prepare_cached(sql)?.query_map([], |row| row.get::<_, String>(0))? {
            println!("{}", line?);
        }
        Ok(())
    }
}

fn parse(words: &[&str]) -> Result<Command, Box<dyn Error>> {
    Ok(match *words {
        ["open", id, name, balance] => {
            Command::Open { id: id.parse()?, name: name.to_owned(), balance: balance.parse()? }
        }
        ["deposit", account, amount] => {
            Command::Deposit { account: account.parse()?, amount: amount.parse()? }
        }
        ["transfer", id, payer, payee, amount] => Command::Transfer {
            id: id.parse()?,
            payer: payer.parse()?,
            payee: payee.parse()?,
            amount: amount.parse()?,
        },
        _ => return Err(HELP.into()),
    })
}
