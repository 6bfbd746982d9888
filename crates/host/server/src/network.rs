//! The Kafka listeners: binds them, and connects their sockets to the broker.

pub(crate) mod acceptor;
pub(crate) mod host_limits;
pub(crate) mod listeners;
