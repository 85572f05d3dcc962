//! Tests of the simulator, with correct and faulty state machines.

mod machines;
mod upgrades;
