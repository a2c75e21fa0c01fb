//! Commands that inspect or change the cluster and its members.

pub(crate) mod canary;
pub(crate) mod detector;
mod diagnosis;
pub(crate) mod doctor;
pub(crate) mod each_member;
pub(crate) mod health;
pub(crate) mod leader;
pub(crate) mod member;
pub(crate) mod protection;
pub(crate) mod read_only;
pub(crate) mod refusals;
pub(crate) mod reliability;
pub(crate) mod repairs;
pub(crate) mod scrub;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod top;
