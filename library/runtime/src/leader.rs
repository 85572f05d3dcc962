//! Tasks that run on the leader only.

use tenure_raft::Term;
use tenure_replica::{Conditions, StateMachine};

use crate::error::ProposeError;
use crate::member::Member;

/// A member in one term of its leadership: see [`Member::while_leader`].
pub struct Leader<M: StateMachine> {
    member: Member<M>,
    term: u64,
}

impl<M: StateMachine> Member<M> {
    /// Runs `task` whenever this member becomes the leader. It returns when the member has stopped.
    ///
    /// - The task starts once this member has applied all entries of earlier terms, so its reads
    ///   see all that an earlier leader's task did.
    /// - Its future is dropped when the member learns that it no longer leads, and before the next
    ///   one is made. So within one call it never overlaps itself, but what it has spawned is not
    ///   cancelled. If it ends by itself, it runs again in the next term that the member leads.
    /// - A member that is cut off or paused learns late that it was deposed, so two *members* may
    ///   run the task at the same time. [`Leader::propose`] is safe against that. For effects
    ///   outside the cluster, pass [`Leader::term`] along as a fencing token.
    ///
    /// ```
    /// # use tenure_runtime::{Member, StateMachine};
    /// # async fn tick(member: Member<impl StateMachine<Command = u64>>) {
    /// member
    ///     .while_leader(|leader| async move {
    ///         loop {
    ///             tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    ///             let _ = leader.propose(1).await;
    ///         }
    ///     })
    ///     .await;
    /// # }
    /// ```
    pub async fn while_leader<F: Future<Output = ()>>(&self, mut task: impl FnMut(Leader<M>) -> F) {
        let mut led_term = self.shared.led_term.clone();
        let mut last = None;
        loop {
            let Ok(Some(term)) =
                led_term.wait_for(|now| now.is_some() && *now != last).await.map(|now| *now)
            else {
                return;
            };
            last = Some(term);
            tokio::select! {
                biased;
                _ = led_term.wait_for(|now| *now != last) => {}
                () = task(Leader { member: self.clone(), term }) => {}
            }
        }
    }
}

impl<M: StateMachine> Leader<M> {
    /// The term. It is higher than that of every earlier leader, also across a restore, so it
    /// serves as a fencing token.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The member, for reads.
    pub fn member(&self) -> &Member<M> {
        &self.member
    }

    /// Like [`Member::propose`], but the command is applied as an entry of this term, or never. So
    /// it cannot come after anything that the task of a later leader has read or proposed.
    ///
    /// # Errors
    ///
    /// Those of [`Member::propose`], with [`Failure::LeaderChanged`](crate::Failure::LeaderChanged)
    /// once the term is over.
    pub async fn propose(&self, command: M::Command) -> Result<M::Output, ProposeError> {
        self.member
            .propose_if(command, Conditions { term: Some(Term(self.term)), session: None })
            .await
    }
}

impl<M: StateMachine> Clone for Leader<M> {
    fn clone(&self) -> Self {
        Leader { member: self.member.clone(), term: self.term }
    }
}

impl<M: StateMachine> std::fmt::Debug for Leader<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} in term {}", self.member, self.term)
    }
}
