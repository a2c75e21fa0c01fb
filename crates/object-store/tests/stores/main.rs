//! Cloud stores as they are, shown with a mock of S3 on loopback.

mod calls;
mod certificates;
mod credentials;
mod listings;
mod mock;
