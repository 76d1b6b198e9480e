//! The codes with which a peer closes a channel or a connection.

macro_rules! reply_codes {
    ($($variant:ident = $number:literal, $name:literal;)*) => {
        /// A reply code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the variants have the specification's names")]
        pub enum ReplyCode {
            $($variant = $number,)*
        }

        impl ReplyCode {
            /// The name, with which RabbitMQ starts its reply texts.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

reply_codes! {
    NoRoute = 312, "NO_ROUTE";
    ConnectionForced = 320, "CONNECTION_FORCED";
    AccessRefused = 403, "ACCESS_REFUSED";
    NotFound = 404, "NOT_FOUND";
    ResourceLocked = 405, "RESOURCE_LOCKED";
    PreconditionFailed = 406, "PRECONDITION_FAILED";
    FrameError = 501, "FRAME_ERROR";
    SyntaxError = 502, "SYNTAX_ERROR";
    CommandInvalid = 503, "COMMAND_INVALID";
    ChannelError = 504, "CHANNEL_ERROR";
    UnexpectedFrame = 505, "UNEXPECTED_FRAME";
    ResourceError = 506, "RESOURCE_ERROR";
    NotAllowed = 530, "NOT_ALLOWED";
    NotImplemented = 540, "NOT_IMPLEMENTED";
    InternalError = 541, "INTERNAL_ERROR";
}

impl ReplyCode {
    /// Whether the error closes only its channel, and not the connection.
    #[must_use]
    pub const fn is_soft(self) -> bool {
        matches!(self as u16, 400..500)
    }
}
