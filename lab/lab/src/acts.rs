//! Translates the simulator's interventions for the models of the protocols other than Raft.

use tenure_disk::Crash;
use tenure_lab_models::{Act, Id};
use tenure_sim::{Action, Intervention};

use crate::script::{ScriptError, Step};

/// Checks that all `steps` of a script can be played with a protocol other than Raft. Fails at the
/// first step that only works with Raft, such as a write with a display name for its value
/// (`put n1 a red`).
pub(crate) fn check(steps: &[Step]) -> Result<(), ScriptError> {
    match steps.iter().find(|step| act_of(step).is_none() || step.named.is_some()) {
        Some(Step { text, .. }) => {
            let why = "only members of Raft know that".to_owned();
            Err(ScriptError::Step { step: text.clone(), why })
        }
        None => Ok(()),
    }
}

/// Converts a fault or request for the Raft simulator to the equivalent `Act` for the models of
/// other protocols. Returns `None` if there is no equivalent.
pub(crate) fn act_of(step: &Step) -> Option<Act> {
    let ids =
        |links: &[(usize, usize)]| links.iter().map(|&(from, to)| (Id(from), Id(to))).collect();
    let key = |key: u8| char::from(b'a' + key % 26);
    Some(match *step.intervention()? {
        Intervention::Crash { machine, crash: Crash::Power } => Act::Power(Id(machine)),
        Intervention::Crash { machine, .. } => Act::Crash(Id(machine)),
        Intervention::Start { machine } => Act::Start(Id(machine)),
        Intervention::Pause { machine } => Act::Pause(Id(machine)),
        Intervention::Resume { machine } => Act::Resume(Id(machine)),
        Intervention::EndTimer { machine } => Act::EndTimer(Id(machine)),
        Intervention::Cut { ref links } => Act::Cut(ids(links)),
        Intervention::Heal { ref links } => Act::Heal(ids(links)),
        Intervention::Request { machine, action: Action::Put { key: at } } => {
            Act::Put(Id(machine), key(at))
        }
        Intervention::Request { machine, action: Action::Get { key: at } } => {
            Act::Get(Id(machine), key(at))
        }
        Intervention::Intercept { link: (from, to), position, delay_us } => {
            Act::Intercept((Id(from), Id(to)), position, delay_us)
        }
        _ => return None,
    })
}
