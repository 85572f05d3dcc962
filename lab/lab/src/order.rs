//! What is to be played. It comes from the address of the page, or from the command line: nothing
//! in it is trusted.

use tenure_sim::Plan;

use crate::acts;
use crate::scene::Scene;
use crate::scenes::scenes;
use crate::script::{self, ScriptError, Step};
use crate::settings::{Settings, settings_of};

/// Where a run comes from.
#[derive(Clone, Copy)]
pub enum Source {
    /// A scene.
    Scene(&'static Scene),
    /// A seed, as `tenure sim` plays it.
    Seed(u64),
}

/// Everything that determines a run.
pub struct Order {
    /// Where it comes from.
    pub source: Source,
    /// The settings of a scene. A seed draws its own.
    pub settings: Settings,
    /// The scene's own interventions.
    pub script: Vec<Step>,
    /// Those of the person who watches.
    pub added: Vec<Step>,
}

/// An order that cannot be played.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OrderError {
    /// There is no such scene.
    #[error("there is no scene “{0}”")]
    NoScene(String),
    /// The seed is not a number.
    #[error("“{0}” is no seed: seeds are numbers")]
    NoSeed(String),
    /// There is no such setting, or not with this value.
    #[error("“{0}” is not a setting, or not within its bounds")]
    Setting(String),
    /// The settings contradict each other.
    #[error("these settings cannot work: {0}")]
    Conflict(String),
    /// An intervention is wrong.
    #[error(transparent)]
    Script(#[from] ScriptError),
    /// There is neither a scene nor a seed.
    #[error("which scene, or which seed?")]
    Nothing,
}

impl Order {
    /// Parses the fields of an address: `scene` or `seed`, `set` (`members:5,spread:0`) and `do`
    /// (interventions). Others are ignored: they are the page's.
    pub fn parse<'a>(
        fields: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Order, OrderError> {
        let mut source = None;
        let mut set = "";
        let mut added = "";
        for (name, value) in fields {
            match name {
                "scene" => {
                    let scene = scenes().find(|scene| scene.name == value);
                    let scene = scene.ok_or_else(|| OrderError::NoScene(shortened(value)))?;
                    source = Some(Source::Scene(scene));
                }
                "seed" => {
                    let seed = value.parse().map_err(|_| OrderError::NoSeed(shortened(value)))?;
                    source = Some(Source::Seed(seed));
                }
                "set" => set = value,
                "do" => added = value,
                _ => {}
            }
        }
        match source.ok_or(OrderError::Nothing)? {
            Source::Scene(scene) => Order::of_scene(scene, set, added),
            Source::Seed(seed) => {
                let plan = Plan::of_seed(seed);
                let added = script::parse(added, plan.machines(), u64::MAX)?;
                let source = Source::Seed(seed);
                Ok(Order { source, settings: Settings::USUAL, script: Vec::new(), added })
            }
        }
    }

    fn of_scene(scene: &'static Scene, set: &str, added: &str) -> Result<Order, OrderError> {
        let mut settings = scene.settings;
        let known = settings_of(settings.protocol);
        for word in set.split(',').filter(|word| !word.is_empty()) {
            let (name, value) = word.split_once(':').unwrap_or((word, ""));
            let setting = known.iter().find(|setting| setting.name == name);
            let is_set = setting
                .zip(value.parse().ok())
                .is_some_and(|(setting, value)| setting.set(&mut settings, value));
            if !is_set {
                return Err(OrderError::Setting(shortened(word)));
            }
        }
        if let Some(why) = settings.conflict() {
            return Err(OrderError::Conflict(why));
        }
        let machines = (settings.members + settings.spares) as usize;
        let length_us = settings.length * 1_000;
        let script = script::parse(scene.script, machines, length_us)?;
        let added = script::parse(added, machines, length_us)?;
        if settings.protocol.is_some() {
            acts::check(&added)?;
        }
        Ok(Order { source: Source::Scene(scene), settings, script, added })
    }

    /// All interventions.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.script.iter().chain(&self.added)
    }
}

/// What a person typed, as far as it fits into a message.
fn shortened(text: &str) -> String {
    text.chars().take(60).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_run_is_reported() {
        let error = |fields: &[(&str, &str)]| {
            Order::parse(fields.iter().copied()).err().map(|error| error.to_string())
        };
        let scene = ("scene", "first-election");
        for (fields, why) in [
            (vec![], "which scene"),
            (vec![("scene", "nonsense")], "no scene “nonsense”"),
            (vec![("seed", "-1")], "“-1” is no seed"),
            (vec![scene, ("set", "members:99")], "“members:99”"),
            (vec![scene, ("set", "legs:3")], "“legs:3”"),
            (vec![scene, ("set", "heartbeat:100,election:150")], "at most half"),
            (vec![scene, ("do", "5 crash n9")], "no member n9"),
            (vec![("seed", "1"), ("do", "5 crash n99")], "no member n99"),
        ] {
            let error = error(&fields).expect("it is refused");
            assert!(error.contains(why), "{fields:?}: {error}");
        }
        assert_eq!(error(&[scene, ("set", "members:5"), ("do", "5 crash n5"), ("at", "x")]), None);
    }
}
