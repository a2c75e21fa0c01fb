//! Tests of the public API: levels and their reports, ignored heartbeats, the effects of this
//! node's own health, the claims of the papers, and that no input causes a panic.

mod any_input;
mod arrival_stats;
mod harness;
mod ignored_heartbeats;
mod levels;
mod local_health;
mod papers;
