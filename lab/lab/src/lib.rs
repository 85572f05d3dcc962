//! The laboratory: runs of the simulator that can be looked at, and scenes that each show a rule of
//! Raft.
//!
//! The members are the server's own code; nothing here is a model of it. Only what is shown beside
//! Raft is: other protocols, from `tenure-lab-models`, under the same faults. A run is a pure
//! function of an [`Order`]: a scene or a seed, settings, and a list of interventions. [`play`]
//! returns a [`Recording`], which the page (`lab/lab/page`) draws at any moment. To intervene is to
//! add to the list and play again: the past stays as it was.
//!
//! What this crate does not know: sockets, threads, real time. `tenure lab` serves the page.
//! `docs/internals/laboratory.md` says how to add a scene, and what a recording contains.
//!
//! ```
//! use tenure_lab::{Order, play};
//!
//! let order = Order::parse([("scene", "first-election"), ("do", "600 crash n1")]).unwrap();
//! let recording = play(&order);
//! assert!(recording.told("n3 leads term 1").unwrap() < recording.told("n1 crashes").unwrap());
//! ```
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod acts;
mod beside;
mod decide;
mod order;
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
mod znodes;

mod page;

pub use decide::{Branches, decide};
pub use order::{Order, OrderError, Source};
pub use page::{PageFile, Question, catalogue, exported, page_file, page_with, shown};
pub use play::play;
pub use recording::{Fact, Flight, Moment, Recording, Request, Verdict};
pub use scene::Scene;
pub use scenes::scenes;
pub use script::{ScriptError, Step};
pub use settings::{Setting, Settings};
pub use state::{Health, Role, State};
