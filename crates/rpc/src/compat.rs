//! The released interface to the controller, with the commands of Kafka 4.4.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::{Command, ControllerCommand, ControllerResponse, Response};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_runtime::wait::Promise;

use crate::{ControllerChannel, ControllerClient, ControllerReply};

/// The controller's response to a command, or an error for the whole command.
pub type CommandResult = Result<Response, ErrorCode>;

impl ControllerChannel {
    /// [`Self::forward_request`] for an API of Kafka 4.4.
    pub fn forward(
        &self,
        key: ApiKey,
        frame: Bytes,
        deadline: Monotonic,
    ) -> Arc<Promise<Result<Bytes, ErrorCode>>> {
        self.forward_request(key.api(), frame, deadline)
    }

    /// Sends one of this node's own commands to the controller.
    pub fn command(&self, command: &Command, now: Now) -> Arc<Promise<CommandResult>> {
        released_promise(&self.submit_command(&command.clone().into(), now))
    }
}

/// Converts the promise of a released command.
pub fn released_promise(promise: &Promise<ControllerReply>) -> Arc<Promise<CommandResult>> {
    map(promise, |reply| reply.map(ControllerResponse::into_released))
}

/// Returns a promise that passes its converted result on to `target`.
pub fn completing<T: Clone + 'static, U: Send + 'static>(
    target: Arc<Promise<Result<U, ErrorCode>>>,
    convert: fn(T) -> U,
) -> Arc<Promise<Result<T, ErrorCode>>> {
    let promise = Promise::<Result<T, _>>::new();
    // Completing under the source promise's lock is safe: no waiter or callback of `target` holds the source.
    promise.on_complete(move |result| target.complete(result.clone().map(convert)));
    promise
}

pub(crate) fn submit_as_released(
    client: &(impl ControllerClient + ?Sized),
    now: Now,
    command: ControllerCommand,
) -> Arc<Promise<ControllerReply>> {
    match command.into_released() {
        Some(command) => map(&client.send_command(now, command), |result| result.map(Into::into)),
        None => Promise::completed(Err(ErrorCode::UnsupportedVersion)),
    }
}

fn map<T: Clone + 'static, U: Send + 'static>(
    source: &Promise<T>,
    convert: fn(T) -> U,
) -> Arc<Promise<U>> {
    let promise = Promise::new();
    let target = Arc::clone(&promise);
    source.on_complete(move |value| target.complete(convert(value.clone())));
    promise
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;
    use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

    use super::*;

    struct ReleasedClient(Arc<Promise<CommandResult>>);

    impl ControllerClient for ReleasedClient {
        fn send_command(&self, _: Now, command: Command) -> Arc<Promise<CommandResult>> {
            assert_eq!(command, CreateTopicsRequest::default().into());
            Arc::clone(&self.0)
        }
    }

    #[test]
    fn completing_passes_on_a_converted_value_or_an_error() {
        let error = ErrorCode::RequestTimedOut;
        for (result, expected) in [(Ok(7_i32), Ok(7_i64)), (Err(error), Err(error))] {
            let target = Promise::new();
            let source = completing::<i32, i64>(Arc::clone(&target), i64::from);
            assert_eq!(target.try_take(), None);
            source.complete(result);
            assert_eq!(target.try_take(), Some(expected));
        }
    }

    #[test]
    fn a_released_client_gets_the_command_and_a_released_caller_its_response() {
        let client = ReleasedClient(Promise::new());
        let now = Now { monotonic: Monotonic(0), wall: Timestamp(0) };
        let promise =
            released_promise(&client.submit_command(now, CreateTopicsRequest::default().into()));
        assert_eq!(promise.try_take(), None);
        let response = CreateTopicsResponse { throttle_time_ms: 3, ..Default::default() };
        client.0.complete(Ok(response.clone().into()));
        assert_eq!(promise.try_take(), Some(Ok(response.into())));
    }
}
