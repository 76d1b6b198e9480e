//! Ties each request to its RPC, and exports the generated lists of RPCs and messages.

use prost::Message;

/// The request of an RPC.
pub trait Rpc: Message + 'static {
    /// The RPC's response.
    type Response: Message + Default;

    /// The gRPC method.
    const PATH: &'static str;
}

macro_rules! rpcs {
    ($($request:ident -> $response:ident, $path:literal;)*) => {$(
        impl Rpc for crate::v1::$request {
            type Response = crate::v1::$response;
            const PATH: &'static str = concat!("/tidelog.v1.", $path);
        }
    )*};
}

include!("gen/lists.rs");
