//! The specification of a run. It is parsed from the page's URL or from the command line, so all of
//! it is untrusted input.

use tenure_sim::Plan;

use crate::acts;
use crate::engine::Engine;
use crate::scene::Scene;
use crate::scenes::scenes;
use crate::script::{self, ScriptError, Step};
use crate::settings::{Settings, settings_of};

/// The basis of a run: a predefined scripted scenario (a scene), or a seed from which the simulator
/// generates a random run.
#[derive(Clone, Copy)]
pub enum Source {
    /// A predefined scene.
    Scene(&'static Scene),
    /// A seed, which is played as by `tenure sim`.
    Seed(u64),
}

/// The specification of a run: a scene or seed, the settings and the interventions, which together
/// determine the run completely.
pub struct RunSpec {
    /// The scene or seed to play.
    pub source: Source,
    /// The scene's settings, with the user's changes. Unused if `source` is a seed, because the
    /// seed then determines all settings.
    pub settings: Settings,
    /// The faults and requests that the scene's script schedules. Empty if `source` is a seed.
    pub script: Vec<Step>,
    /// The faults and requests that the user has added to the run.
    pub added: Vec<Step>,
}

/// An error from [`RunSpec::parse`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunSpecError {
    /// No scene has this name.
    #[error("there is no scene “{0}”")]
    NoScene(String),
    /// The seed is not a number.
    #[error("“{0}” is no seed: seeds are numbers")]
    NoSeed(String),
    /// A setting is unknown, or its value is not a number within its bounds.
    #[error("“{0}” is not a setting, or not within its bounds")]
    Setting(String),
    /// The settings contradict each other.
    #[error("these settings cannot work: {0}")]
    Conflict(String),
    /// The script of faults and requests is invalid.
    #[error(transparent)]
    Script(#[from] ScriptError),
    /// Neither a scene nor a seed was given.
    #[error("which scene, or which seed?")]
    Nothing,
}

impl RunSpec {
    /// Parses a run's specification from the query parameters of a URL: `scene` or `seed`, `set`
    /// (settings, such as `members:5,spread:0`) and `do` (faults and requests to add). Other
    /// parameters are ignored.
    ///
    /// # Errors
    ///
    /// Fails if neither a scene nor a seed is given, or if one of these parameters is invalid.
    pub fn parse<'a>(
        fields: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<RunSpec, RunSpecError> {
        let mut source = None;
        let mut set = "";
        let mut added = "";
        for (name, value) in fields {
            match name {
                "scene" => {
                    let scene = scenes().find(|scene| scene.name == value);
                    let scene = scene.ok_or_else(|| RunSpecError::NoScene(shortened(value)))?;
                    source = Some(Source::Scene(scene));
                }
                "seed" => {
                    let seed = value.parse().map_err(|_| RunSpecError::NoSeed(shortened(value)))?;
                    source = Some(Source::Seed(seed));
                }
                "set" => set = value,
                "do" => added = value,
                _ => {}
            }
        }
        match source.ok_or(RunSpecError::Nothing)? {
            Source::Scene(scene) => RunSpec::from_scene(scene, set, added),
            Source::Seed(seed) => {
                let plan = Plan::from_seed(seed);
                let added =
                    script::parse(added, Engine::Server, plan.cluster.machines(), u64::MAX)?;
                let source = Source::Seed(seed);
                Ok(RunSpec { source, settings: Settings::USUAL, script: Vec::new(), added })
            }
        }
    }

    fn from_scene(scene: &'static Scene, set: &str, added: &str) -> Result<RunSpec, RunSpecError> {
        let mut settings = scene.settings;
        let known = settings_of(settings.engine);
        for word in set.split(',').filter(|word| !word.is_empty()) {
            let (name, value) = word.split_once(':').unwrap_or((word, ""));
            let setting = known.iter().find(|setting| setting.name == name);
            let is_set = setting
                .zip(value.parse().ok())
                .is_some_and(|(setting, value)| setting.set(&mut settings, value));
            if !is_set {
                return Err(RunSpecError::Setting(shortened(word)));
            }
        }
        if let Some(why) = settings.conflict() {
            return Err(RunSpecError::Conflict(why));
        }
        let machines = (settings.members + settings.spares) as usize;
        let length_us = settings.length * 1_000;
        let script = script::parse(scene.script, settings.engine, machines, length_us)?;
        let added = script::parse(added, settings.engine, machines, length_us)?;
        if matches!(settings.engine, Engine::Model(_)) {
            acts::check(&added)?;
        }
        Ok(RunSpec { source: Source::Scene(scene), settings, script, added })
    }

    /// Returns all faults and requests to inject: first the predefined ones, then those that the
    /// user has added.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.script.iter().chain(&self.added)
    }
}

/// Truncates user input to 60 characters, for quoting in an error message.
fn shortened(text: &str) -> String {
    text.chars().take(60).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_run_is_reported() {
        let error = |fields: &[(&str, &str)]| {
            RunSpec::parse(fields.iter().copied()).err().map(|error| error.to_string())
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
            (vec![("scene", "paper-sandbox"), ("do", "5.5 crash n1")], "whole milliseconds"),
            (vec![("seed", "1"), ("do", "5 crash n99")], "no member n99"),
        ] {
            let error = error(&fields).expect("it is refused");
            assert!(error.contains(why), "{fields:?}: {error}");
        }
        assert_eq!(error(&[scene, ("set", "members:5"), ("do", "5 crash n5"), ("at", "x")]), None);
    }
}
