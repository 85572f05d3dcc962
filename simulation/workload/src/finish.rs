//! The final checks of a run, after all faults have ended: every member has the acknowledged
//! writes, and all members have the same state.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::checkers::Violation;
use crate::client::{Failure, Members};
use crate::history::{GroupRequest, Origin, Recorder, Scope};
use crate::load::{generation_at, groups_of};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time that the members may take to reach the same applied index.
const TIME_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CHECKER: &str = "members-converge";

/// Reads every key that the workload may have written, on every member, and adds the reads to the
/// history. The checkers then detect any acknowledged write that is missing and was not
/// overwritten. Fails if a read gets no valid response.
pub async fn read_everything(recorder: &Arc<Recorder>, members: &Members) -> Result<(), Violation> {
    let groups = 0..groups_of(generation_at(recorder.now_us())).end;
    let mut readers = JoinSet::new();
    for member in 0..members.count {
        let connect = members.connect.clone();
        let recorder = recorder.clone();
        let groups = groups.clone();
        readers.spawn(async move {
            let mut client = connect(member, TIMEOUT).await.ok_or("it does not listen")?;
            // Use client and connection numbers that the workload's clients do not have.
            let number = u64::MAX - member as u64;
            let asker = Origin { client: number, member, connection: number };
            for group in groups {
                let ask = GroupRequest::Get(Scope::All);
                let id = recorder.invoke(asker, group, ask, true);
                let give_up = Instant::now() + TIMEOUT;
                let response = loop {
                    match client.execute(group, ask, id, true, None).await {
                        // After an election, a member with a wrong clock may consider a token
                        // expired. Like any client, this one then logs in again.
                        Err(Failure::Unauthenticated) if Instant::now() < give_up => {
                            tokio::time::sleep(POLL_INTERVAL).await;
                            client = connect(member, TIMEOUT).await.unwrap_or(client);
                        }
                        result => break result.map_err(|failure| format!("{failure:?}"))?,
                    }
                };
                recorder.complete(id, response);
            }
            Ok::<(), String>(())
        });
    }
    while let Some(end) = readers.join_next().await {
        let end = end.unwrap_or_else(|error| Err(error.to_string()));
        end.map_err(|why| {
            Violation::new("the service goes on", format!("a last read is not answered: {why}"))
        })?;
    }
    Ok(())
}

/// The state of a member: its applied index, the hash of its keys with the compact revision, and
/// the hash of the whole state.
type State = (u64, (u32, i64), u32);

/// Waits until all members have applied the same entries, and checks that their states are equal.
pub async fn compare(members: &Members) -> Result<(), Violation> {
    let give_up = Instant::now() + TIME_LIMIT;
    loop {
        let mut states = Vec::new();
        for member in 0..members.count {
            states.extend(state(members, member).await);
        }
        let is_same_index = states.windows(2).all(|pair| pair[0].0 == pair[1].0);
        if states.len() == members.count && is_same_index {
            let is_same = states.windows(2).all(|pair| pair[0] == pair[1]);
            let what = format!("index, hash of the keys, hash of everything: {states:x?}");
            return if is_same { Ok(()) } else { Err(Violation::new(CHECKER, what)) };
        }
        if Instant::now() > give_up {
            let what = format!("after {TIME_LIMIT:?} they have not applied the same: {states:x?}");
            return Err(Violation::new(CHECKER, what));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads a member's applied index and hashes. Returns `None` if a request fails, or if the member
/// had unapplied entries or applied any meanwhile.
async fn state(members: &Members, member: usize) -> Option<State> {
    let client = (members.connect)(member, TIMEOUT).await?;
    let before = client.status().await.ok()?.raft_applied_index;
    let keys = client.hash_kv(0).await.ok()?;
    let all = client.hash().await.ok()?;
    let status = client.status().await.ok()?;
    (status.raft_applied_index == before && status.raft_index == before)
        .then_some((before, keys, all))
}
