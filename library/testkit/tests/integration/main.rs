//! State machines with and without mistakes, in the simulator.

mod machines;
mod upgrades;
