//! Tasks that run on the leader only.

use tenure_raft::Term;
use tenure_replica::{Conditions, StateMachine};

use crate::error::ProposeError;
use crate::member::Member;

/// A handle to a member for one term in which it is the leader: see [`Member::while_leader`].
pub struct Leader<M: StateMachine> {
    member: Member<M>,
    term: Term,
}

impl<M: StateMachine> Member<M> {
    /// Runs `task` each time this member becomes the leader. Returns when the member has stopped.
    ///
    /// - The task starts once this member has applied all entries of earlier terms, so its reads
    ///   see the effects of all earlier leaders' tasks.
    /// - The task's future is dropped when the member learns that it is no longer the leader, and
    ///   before the next future is created. So within one call, two runs never overlap, but tasks
    ///   that a run has spawned are not cancelled. If the task finishes, it runs again in the next
    ///   term in which the member is the leader.
    /// - A member that is partitioned or paused learns late that it was deposed, so two *members*
    ///   may run the task at the same time. [`Leader::propose`] is safe even then. For effects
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
    /// The term of this leadership. The term is higher than that of every earlier leader, even
    /// across a restore, so it can serve as a fencing token.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The underlying member, which can be used for reads.
    pub fn member(&self) -> &Member<M> {
        &self.member
    }

    /// Like [`Member::propose`], but the command is applied only if its entry has this leader's
    /// term. So the command is never ordered after a read or a proposal of a later leader's task.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::propose`], and with
    /// [`Failure::LeaderChanged`](crate::Failure::LeaderChanged) once the term has ended.
    pub async fn propose(&self, command: M::Command) -> Result<M::Output, ProposeError> {
        self.member
            .propose_if(command, Conditions { term: Some(self.term), ..Conditions::default() })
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
