//! The broker lifecycle.

pub(crate) mod controller_registration;
pub(crate) mod disk_health;
pub(crate) mod handover;
pub(crate) mod heartbeat;
