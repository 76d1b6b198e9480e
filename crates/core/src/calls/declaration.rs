//! The macro that declares calls.

use futures_util::future::BoxFuture;

use crate::{Error, Session};

/// The response to a call. The future is boxed, so that its code is compiled once, and not again in
/// each listener.
pub type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// Defines one method of [`Session`] per call. A feature gets an extension trait.
///
/// ```text
/// name(Request) -> Response = handler, Class;
/// ```
///
/// The method counts the call against the limit of its class, if it has one. The handler must
/// authorize the caller before it does anything else. `tidelog_proto::v1` must be in scope.
#[macro_export]
macro_rules! calls {
    (impl Session with $run:path; $($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident
        = $handler:path $(, $class:ident)?;)*) => {
        impl $crate::Session {$(
            $crate::calls!(@method $(#[$doc])* pub $name $request $response $run, $handler $(, $class)?);
        )*}
    };
    ($(#[$about:meta])* pub trait $calls:ident; $($(#[$doc:meta])* $name:ident($request:ident)
        -> $response:ident = $handler:path $(, $class:ident)?;)*) => {
        $(#[$about])*
        pub trait $calls {$(
            $(#[$doc])*
            fn $name(&self, request: v1::$request) -> $crate::calls::Response<'_, v1::$response>;
        )*}

        impl $calls for $crate::Session {$(
            $crate::calls!(@method $name $request $response $crate::calls::run, $handler $(, $class)?);
        )*}
    };
    (@method $(#[$doc:meta])* $vis:vis $name:ident $request:ident $response:ident $run:path,
        $handler:path $(, $class:ident)?) => {
        $(#[$doc])*
        #[inline(never)]
        $vis fn $name(&self, request: v1::$request) -> $crate::calls::Response<'_, v1::$response> {
            Box::pin(async move {
                $(let _permit = self.admit($crate::security::call_limits::Class::$class)?;)?
                let result = $run(self, request, |request| $handler(self, request)).await;
                result.map_err(|error| self.locate(error))
            })
        }
    };
}

/// Runs the handler of a call that changes nothing, or that audits its changes itself.
pub async fn run<R, T, F: Future<Output = Result<T, Error>>>(
    _: &Session,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> Result<T, Error> {
    handle(request).await
}
