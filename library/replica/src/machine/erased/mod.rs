//! State machines, commands and outputs whose types are erased.
//!
//! The replica and the runtime use a [`StateMachine`](super::StateMachine) only through these
//! types. So they are compiled once, and a program compiles for each of its machines only the
//! forwarding methods in this module. The price is one allocation each time that a command is
//! decoded, and one for each output that is used.
//!
//! A value that is converted back to another machine's type is a bug, and causes a panic.

mod machine;
mod machine_type;
mod transaction;
mod values;

pub use self::machine::AnyMachine;
pub use self::machine_type::MachineType;
pub(crate) use self::transaction::{AnyTransaction, EntryContext};
pub use self::values::{AnyCommand, AnyOutput};
pub(crate) use self::values::{Command, borrow_command};
