//! The parts of the conversions that all three coordinators share.

/// A `match` that maps each listed variant to its namesake in another enum. Ordinary arms follow the list.
macro_rules! map_variants {
    ($value:expr, $From:ident => $To:ident, [$($name:ident $fields:tt),* $(,)?], $($arms:tt)*) => {
        match $value {
            $($From::$name $fields => $To::$name $fields,)*
            $($arms)*
        }
    };
}

/// Converts a configuration field by field; nested ones follow the semicolon. Later settings keep their defaults.
macro_rules! released_config {
    ($Released:ident => $Live:ident { $($field:ident),* $(; $($nested:ident: $Nested:ident),*)? }) => {
        impl $Released {
            pub(super) fn into_live(self) -> $Live {
                $Live {
                    $($field: self.$field,)*
                    $($($nested: self.$nested.into_live(),)*)?
                    ..$Live::default()
                }
            }
        }

        impl Default for $Released {
            fn default() -> Self {
                let live = $Live::default();
                Self { $($field: live.$field,)* $($($nested: $Nested::default(),)*)? }
            }
        }
    };
}

/// Defines a released shard, which passes each call to its successor. The other types convert with `into_live` and
/// `from_live`. An action without a released variant is dropped.
macro_rules! released_shard {
    (
        $(#[$doc:meta])*
        $Shard:ident => $Live:ident: $Config:ident, $Command:ident, $Response:ident, $Action:ident, $Undo:ty
    ) => {
        $(#[$doc])*
        #[derive(Debug)]
        #[repr(transparent)]
        pub struct $Shard {
            live: $Live,
        }

        impl $Shard {
            /// Views a running broker's shard as the released type.
            #[doc(hidden)]
            #[must_use]
            pub const fn from_ref(live: &$Live) -> &Self {
                // SAFETY: `Self` is a `repr(transparent)` wrapper of `live`'s type, without invariants of its own.
                unsafe { &*std::ptr::from_ref(live).cast::<Self>() }
            }

            fn output(live: Output<$Live>) -> Output<Self> {
                super::convert_output(live, $Response::from_live, $Action::from_live)
            }
        }

        impl Machine for $Shard {
            type Config = $Config;
            type Command = $Command;
            type Response = $Response;
            type Action = $Action;
            type Undo = $Undo;

            fn new(config: $Config) -> Self {
                Self { live: $Live::new(config.into_live()) }
            }

            fn set_config(&mut self, config: $Config) {
                self.live.set_config(config.into_live());
            }

            fn set_image(&mut self, image: &std::sync::Arc<ottla_metadata::Image>) {
                self.live.set_image(image);
            }

            fn topics_deleted(&mut self, now: Now) {
                self.live.topics_deleted(now);
            }

            fn set_position(&mut self, position: $crate::LogPosition) {
                self.live.set_position(position);
            }

            fn can_respond_early(&self, command: &$Command) -> bool {
                self.live.can_respond_early(&command.clone().into_live())
            }

            fn is_expensive(&self, command: &$Command, ctx: &CommandContext) -> bool {
                self.live.is_expensive(&command.clone().into_live(), ctx)
            }

            fn finished(&mut self, now: Now) {
                self.live.finished(now);
            }

            fn handle(&mut self, ticket: Ticket, command: $Command, ctx: &CommandContext) -> Output<Self> {
                Self::output(self.live.handle(ticket, command.into_live(), ctx))
            }

            fn tick(&mut self, now: Now) -> Output<Self> {
                Self::output(self.live.tick(now))
            }

            fn next_deadline(&self) -> Option<Monotonic> {
                self.live.next_deadline()
            }

            fn replay(&mut self, record: &LogRecord, at: Offset, producer: ProducerId) -> Result<(), ReplayError> {
                self.live.replay(record, at, producer)
            }

            fn retains_record(key: &[u8]) -> bool {
                $Live::retains_record(key)
            }

            fn replay_end_marker(&mut self, producer: ProducerId, commit: bool) {
                self.live.replay_end_marker(producer, commit);
            }

            fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Output<Self> {
                Self::output(self.live.loaded(epoch, now))
            }

            fn append_failed(&mut self, output: Output<Self>, error: ErrorCode, now: Now) -> Output<Self> {
                let action = |action: $Action| Some(action.into_live());
                let output: Output<$Live> = super::convert_output(output, $Response::into_live, action);
                Self::output(self.live.append_failed(output, error, now))
            }

            fn unload(&mut self, now: Now) -> Output<Self> {
                Self::output(self.live.unload(now))
            }

            fn refuse(command: &$Command, error: ErrorCode) -> $Response {
                $Response::from_live($Live::refuse(&command.clone().into_live(), error))
            }

            fn fail(response: &mut $Response, error: ErrorCode) {
                let mut live = response.clone().into_live();
                $Live::fail(&mut live, error);
                *response = $Response::from_live(live);
            }

            fn fail_uncommitted(response: &mut $Response, error: ErrorCode) {
                let mut live = response.clone().into_live();
                $Live::fail_uncommitted(&mut live, error);
                *response = $Response::from_live(live);
            }
        }
    };
}
