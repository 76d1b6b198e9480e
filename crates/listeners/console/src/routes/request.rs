//! Authenticates a request, runs its handler, and turns the result into a response.

use std::sync::Arc;

use axum::RequestExt;
use axum::body::Body;
use axum::extract::{RawPathParams, Request};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, SET_COOKIE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect, Response};
use bytes::Bytes;
use serde_json::{Value, json};
use tidelog_auth::Credentials;
use tidelog_listener::auth::Principal;
use tidelog_listener::config::AuthorizationMode;
use tidelog_listener::http1::{self, status};
use tidelog_listener::{Error, Reservation, Session};
use tidelog_types::{AUDIT_TOPIC, ErrorCode};

use crate::call::{Call, Reply};
use crate::format::url;
use crate::guard::connection;
use crate::params::Params;
use crate::routes::{Route, form_of};
use crate::{Connection, render};

/// The largest request body. It holds a record of 10 MiB in base64.
const BODY_BYTES_MAX: usize = 16 << 20;

/// The largest body before a login. It holds a long JWT.
const LOGIN_BYTES_MAX: usize = 32 << 10;

const CLIENT_ID: &str = "console";

/// One request, from its head to its response.
struct Exchange {
    connection: Arc<Connection>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    params: Params,
    session: Option<Session>,
}

/// Handles a request for a route that needs a session.
pub(crate) async fn handle(route: &'static Route, request: Request) -> Response {
    let (mut exchange, body) = Exchange::begin(request).await;
    exchange.run(route, body).await.unwrap_or_else(|error| exchange.failure(&error))
}

pub(crate) async fn not_found(request: Request) -> Response {
    let (mut exchange, _) = Exchange::begin(request).await;
    let error = exchange.authenticate().await.err();
    exchange.failure(
        &error.unwrap_or_else(|| {
            Error::new(ErrorCode::ResourceNotFound, "there is nothing at this URL")
        }),
    )
}

pub(crate) async fn show_login(request: Request) -> Response {
    Exchange::begin(request).await.0.page(StatusCode::OK, "login.html", json!({}))
}

pub(crate) async fn log_in(request: Request) -> Response {
    let (mut exchange, body) = Exchange::begin(request).await;
    let result = exchange.log_in(body).await;
    result.unwrap_or_else(|error| {
        exchange.page(status(&error), "login.html", json!({"problem": error.message}))
    })
}

pub(crate) async fn log_out(request: Request) -> Response {
    let connection = connection(&request);
    connection.login_id(request.headers()).inspect(|id| connection.console.logins.remove(id));
    ([(SET_COOKIE, connection.cookie(None))], Redirect::to("/login")).into_response()
}

impl Exchange {
    async fn begin(mut request: Request) -> (Self, Body) {
        let variables = request.extract_parts::<RawPathParams>().await.ok();
        let (connection, (head, body)) = (connection(&request), request.into_parts());
        let mut params = Params::default();
        params.0.extend(
            form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned(),
        );
        params
            .0
            .extend(variables.iter().flatten().map(|(name, value)| (name.into(), value.into())));
        (
            Self {
                connection,
                method: head.method,
                uri: head.uri,
                headers: head.headers,
                params,
                session: None,
            },
            body,
        )
    }

    async fn run(&mut self, route: &Route, body: Body) -> Result<Response, Error> {
        let (session, console) = (self.authenticate().await?, Arc::clone(&self.connection.console));
        let _call = console.core.count_admin_call(session.account())?;
        let (body, _memory) =
            self.read(body, BODY_BYTES_MAX, console.core.receive_memory(session.account())).await?;
        let call = Call { console, session, params: self.params.clone(), body };
        let error = match (route.handler)(call.clone()).await {
            Ok(reply) => return Ok(self.respond(reply)),
            Err(error) => error,
        };
        // Show the form again, with what the user has entered.
        let Some(form) = form_of(route) else { return Err(error) };
        let Ok(Reply::Page(template, mut variables)) = (form.handler)(call).await else {
            return Err(error);
        };
        variables["problem"] = json!(error.message);
        Ok(self.page(status(&error), template, variables))
    }

    /// Credentials in a header come first, then the cookie, then the client's certificate.
    async fn authenticate(&mut self) -> Result<Session, Error> {
        let Connection { console, authenticator, .. } = &*self.connection;
        let credentials =
            self.headers.get(AUTHORIZATION).map(|it| Credentials::from_header(it.as_bytes()));
        let login = self.connection.login_id(&self.headers).and_then(|id| console.logins.find(&id));
        let session = match (credentials, login) {
            (None, Some(session)) => authenticator.resume(&session)?,
            // Opening the console is not a failed login.
            (None, None) if authenticator.needs_credentials() => {
                let message = "log in, or send a token or a password in the Authorization header";
                return Err(Error::new(ErrorCode::Unauthenticated, message));
            }
            (credentials, _) => authenticator.login(credentials, CLIENT_ID).await?,
        };
        Ok(self.session.insert(session).clone())
    }

    async fn log_in(&mut self, body: Body) -> Result<Response, Error> {
        let (_call, memory) = self
            .connection
            .console
            .core
            .count_open_call(self.connection.authenticator.client_memory().account())?;
        self.read(body, LOGIN_BYTES_MAX, memory).await?;
        let secret = self.params.0.remove("password").unwrap_or_default();
        let credentials = Credentials::from_plain(
            format!("\0{}\0{secret}", self.params.text("user").trim()).as_bytes(),
        );
        let session = self.connection.authenticator.login(Some(credentials), CLIENT_ID).await?;
        let cookie = self.connection.cookie(Some(
            &self.connection.console.logins.add(session, self.connection.console.core.limits())?,
        ));
        Ok(([(SET_COOKIE, cookie)], Redirect::to(local_path(self.params.text("next"))))
            .into_response())
    }

    /// Reads the body. If it is a form, adds its fields to the parameters.
    async fn read(
        &mut self,
        mut body: Body,
        bytes_max: usize,
        memory: Reservation,
    ) -> Result<(Bytes, Reservation), Error> {
        let (bytes, memory) =
            http1::read_body(&self.connection.console.core, &mut body, bytes_max, memory).await?;
        if !self.is_api() {
            /// Each field takes memory beyond its bytes.
            const FIELDS_MAX: usize = 200;
            // The URL names the topic, group or queue to change, so a form field cannot replace it.
            for (name, value) in form_urlencoded::parse(&bytes).take(FIELDS_MAX) {
                self.params.0.entry(name.into()).or_insert_with(|| value.replace("\r\n", "\n"));
            }
        }
        Ok((bytes, memory))
    }

    fn respond(&self, reply: Reply) -> Response {
        match reply {
            Reply::Page(template, variables) => self.page(StatusCode::OK, template, variables),
            Reply::Done(location, notice) => {
                let (id, separator) = (
                    self.connection.console.notices.add(notice),
                    if location.contains('?') { '&' } else { '?' },
                );
                Redirect::to(&format!("{location}{separator}done={id}")).into_response()
            }
            Reply::Json(value) => json_response(StatusCode::OK, &value),
            Reply::Raw(response) => response,
        }
    }

    fn failure(&self, error: &Error) -> Response {
        let status = status(error);
        if self.is_api() {
            let body = json!({"error": crate::api::error_json(error)});
            let mut response = json_response(status, &body);
            // A `Basic` challenge would make browsers keep the password, with no way to log out.
            let challenge =
                (status == StatusCode::UNAUTHORIZED).then_some(HeaderValue::from_static("Bearer"));
            response.headers_mut().extend(challenge.map(|value| (WWW_AUTHENTICATE, value)));
            response
        } else if status == StatusCode::UNAUTHORIZED {
            let page = self.uri.path_and_query().filter(|_| self.method == Method::GET);
            Redirect::to(&format!("/login?next={}", url(page.map_or("/", |it| it.as_str()))))
                .into_response()
        } else {
            let variables = json!({"title": status.canonical_reason(), "problem": error.message});
            self.page(status, "error.html", variables)
        }
    }

    /// Renders a page, with the variables that every page has.
    fn page(&self, status: StatusCode, template: &str, mut variables: Value) -> Response {
        let console = &self.connection.console;
        let user = self.session.as_ref().and_then(|session| match &session.caller().principal {
            Principal::User(name) => Some(name),
            _ => None,
        });
        variables["params"] = json!(self.params);
        variables["notice"] = json!(console.notices.take(self.params.text("done")));
        variables["site"] = json!({
            "path": self.uri.path(), "user": user, "is_open": self.session.is_some(),
            "has_security": console.core.authorization() != AuthorizationMode::Off,
            "broker": console.core.config().broker_id, "version": env!("CARGO_PKG_VERSION"),
            "audit_topic": AUDIT_TOPIC,
        });
        match render::page(&console.templates, template, &variables) {
            Ok(html) => (status, Html(html)).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.message).into_response(),
        }
    }

    fn is_api(&self) -> bool {
        self.uri.path().starts_with("/api/")
    }
}

fn json_response(status: StatusCode, value: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], format!("{value}\n")).into_response()
}

/// Returns `path` if a browser would read it as a path on this site, and otherwise the start page.
fn local_path(path: &str) -> &str {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && path.starts_with('/') && !path.starts_with("//") { path } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_never_leads_to_another_site() {
        assert_eq!(local_path("/topics?q=a%20b"), "/topics?q=a%20b");
        for other in
            ["", "https://a.example", "//a.example", "/\\a.example", "/\t/a.example", "/\r\nx: y"]
        {
            assert_eq!(local_path(other), "/");
        }
    }
}
