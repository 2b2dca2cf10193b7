//! State machines with the types and the futures of popular crates.

mod nested;
mod server;
mod values;
