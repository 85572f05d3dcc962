//! The laboratory: records runs of the simulator for display in a browser, and defines scenes that
//! each demonstrate a rule of Raft.
//!
//! One of three [`Engine`]s plays a run: the server's own code, a model of the paper's Raft whose
//! rules can be switched off, or a model of another protocol (both in `tenure-lab-models`).
//! [`report`] shows the run of anybody's Raft on the same page.
//!
//! A run is a pure function of a [`RunSpec`]: a scene or a seed, settings, and a list of
//! interventions. [`play`] returns a [`Recording`], from which the page (`lab/lab/page`) can draw
//! any moment. When the user intervenes, the page extends the list and plays the run again;
//! everything before the intervention stays the same.
//!
//! This crate uses no sockets, threads or real time; `tenure lab` serves the page.
//! `docs/internals/laboratory.md` describes how to add a scene, and what a recording contains.
//!
//! ```
//! use tenure_lab::{RunSpec, play};
//!
//! let order = RunSpec::parse([("scene", "first-election"), ("do", "600 crash n1")]).unwrap();
//! let recording = play(&order);
//! assert!(recording.told("n3 leads term 1").unwrap() < recording.told("n1 crashes").unwrap());
//! ```
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod acts;
mod beside;
mod decide;
mod engine;
mod order;
mod paper;
mod play;
mod script;
mod settings;

mod scene;
mod scenes;

mod labels;
mod messages;
mod recorder;
mod recording;
mod state;
mod story;
mod tester;
mod znodes;

mod page;

pub use decide::{Branches, decide};
pub use engine::Engine;
pub use order::{RunSpec, RunSpecError, Source};
pub use page::{PageFile, PageQuery, catalogue, exported, page_file, page_with, report, shown};
pub use play::play;
pub use recording::{Fact, Flight, Moment, Recording, Request, Verdict};
pub use scene::Scene;
pub use scenes::scenes;
pub use script::{ScriptError, Step};
pub use settings::{Setting, Settings};
pub use state::{Health, Role, State};
