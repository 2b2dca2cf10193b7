//! State machines with the types and the futures of popular crates.

mod server;
mod values;
