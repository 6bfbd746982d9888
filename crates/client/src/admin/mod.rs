//! The admin client.

pub mod acls;
pub mod groups;
pub mod lag;
pub mod offsets;
pub mod quotas;
pub mod reassignments;
pub mod reset;
mod share_and_streams;
pub mod transactions;
pub mod users;
