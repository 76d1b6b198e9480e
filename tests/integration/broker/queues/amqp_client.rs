//! An AMQP connection with one channel.

use bytes::{Bytes, BytesMut};
use tidelog_amqp_wire::{
    Frame, Method, PROTOCOL_HEADER, Payload, Properties, Table, Value, write_content,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;

const FRAME_BYTES: usize = 131_072;

pub(crate) struct Client {
    stream: TcpStream,
    received: BytesMut,
}

impl Client {
    /// Opens a channel with publisher confirms. Returns the broker's response if the login fails.
    pub(crate) async fn open(cluster: &Cluster, id: u32, token: &str) -> Result<Self, Method> {
        let stream = super::connect(cluster, id, "amqp").await;
        let mut client = Self { stream, received: BytesMut::new() };
        client.stream.write_all(&PROTOCOL_HEADER).await.unwrap();
        client.receive().await;
        let (mut capabilities, mut properties) = (Table::default(), Table::default());
        capabilities.insert("authentication_failure_close", Value::Bool(true));
        properties.insert("capabilities", Value::Table(capabilities));
        let (mechanism, response) = ("PLAIN".into(), format!("\0\0{token}").into());
        let login =
            Method::ConnectionStartOk { properties, mechanism, response, locale: "".into() };
        client.send(0, &login).await;
        match client.receive().await {
            Method::ConnectionTune { channel_max, frame_max, .. } => {
                client
                    .send(0, &Method::ConnectionTuneOk { channel_max, frame_max, heartbeat: 0 })
                    .await;
            }
            refusal => return Err(refusal),
        }
        let (virtual_host, reserved) = ("/".into(), String::new());
        client
            .send(0, &Method::ConnectionOpen { virtual_host, reserved, reserved_flag: false })
            .await;
        client.receive().await;
        client.call(&Method::ChannelOpen { reserved: String::new() }).await;
        client.call(&Method::ConfirmSelect { no_wait: false }).await;
        Ok(client)
    }

    /// Sends a method on the channel, and returns the next one from the broker.
    pub(crate) async fn call(&mut self, method: &Method) -> Method {
        self.send(1, method).await;
        self.receive().await
    }

    async fn send(&mut self, channel: u16, method: &Method) {
        let mut out = BytesMut::new();
        method.write_frame(channel, &mut out);
        if matches!(method, Method::BasicPublish { .. }) {
            let properties: Bytes = Properties::default().encode();
            write_content(&mut out, channel, &properties, b"body", FRAME_BYTES);
        }
        self.stream.write_all(&out).await.unwrap();
    }

    async fn receive(&mut self) -> Method {
        loop {
            match Frame::split_from(&mut self.received, FRAME_BYTES).unwrap().map(|it| it.payload) {
                Some(Payload::Method(method)) => return method,
                Some(_) => {}
                None => assert_ne!(self.stream.read_buf(&mut self.received).await.unwrap(), 0),
            }
        }
    }
}
