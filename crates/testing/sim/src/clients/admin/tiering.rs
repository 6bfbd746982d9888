//! An admin client that stops and resumes copying, and disables and enables tiered storage (KIP-950).

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::clients::{Client, Connections, Context};
use crate::model::{RECREATED, TOPIC};
use crate::tiering::{self, Setting};
use crate::time::SECOND;

const ALTER: i16 = 1;
const TOPIC_RESOURCE: i8 = 2;

#[derive(Default)]
pub(crate) struct TieringAdmin {
    connections: Connections,
    is_waiting: bool,
}

impl TieringAdmin {
    fn send(&mut self, cx: &mut Context<'_>) {
        let Some(settings) = cx.tiering else { return };
        let topic = *cx.rng.pick(&[TOPIC, RECREATED]);
        let changes = match cx.rng.below(4) {
            0 => tiering::read_only(),
            // Disabling excuses the loss of every remote record, so the main topic is spared.
            1 if topic == RECREATED => tiering::disabled(),
            _ => settings.copying(),
        };
        let config = |(name, value): Setting| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: changes.into_iter().map(config).collect(),
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        self.connections.to(cx.model.leaders.any_healthy(cx.rng)).send(cx, ALTER, &request);
        self.is_waiting = true;
    }
}

impl Client for TieringAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if cx.model.stopping {
            return;
        }
        if !self.is_waiting {
            self.send(cx);
        }
        cx.set_timer(SECOND / 10, 2 * SECOND);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.is_waiting = false;
        let Some(response) = cx.decode::<IncrementalAlterConfigsRequest>(frame, ALTER) else {
            return;
        };
        let code = ErrorCode::InvalidConfig.code();
        if response.responses.iter().any(|result| result.error_code == code) {
            cx.unexpected("IncrementalAlterConfigs", code);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
    }

    fn name(&self) -> String {
        "tiering admin".to_owned()
    }
}
