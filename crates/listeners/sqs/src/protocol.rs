//! The two protocols of SQS. The handlers speak JSON, so the query protocol is translated.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, ORIGIN};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::{query, xml};

const TARGET: &str = "x-amz-target";

/// The protocol of a request, and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// AWS JSON 1.0, which SDKs use since 2023. A header names the action.
    Json,
    /// A form in the body or the URL, and a response in XML.
    Query,
}

/// The parameters of an action.
#[derive(Debug)]
pub(crate) enum Parameters {
    Json(Bytes),
    Translated(Value),
}

impl Protocol {
    pub(crate) fn of(head: &Parts) -> Self {
        if head.headers.contains_key(TARGET) { Self::Json } else { Self::Query }
    }

    /// Checks the head of a request. Returns the action, if the head names it.
    pub(crate) fn check(self, head: &Parts) -> Result<Option<&str>, Failure> {
        // A browser lets any page send a form, also to a listener on loopback.
        let site = head.headers.get("sec-fetch-site");
        let is_from_page = head.headers.contains_key(ORIGIN) || site.is_some_and(|it| it != "none");
        match (self, &head.method) {
            (Self::Query, _) if is_from_page => Err(Failure::unsupported("calls from web pages")),
            (Self::Query, &Method::GET | &Method::POST) => Ok(None),
            (Self::Json, &Method::POST) => {
                let target = head.headers[TARGET].to_str().unwrap_or_default();
                let action = target.strip_prefix("AmazonSQS.");
                action.map(Some).ok_or_else(|| Failure::unsupported("other AWS services than SQS"))
            }
            (_, method) => {
                Err(Failure::unsupported(&format!("the method {:.20}", method.as_str())))
            }
        }
    }

    /// An upper bound on the values that a request's parameters have once they are parsed.
    pub(crate) fn count_values(self, parameters: &[u8]) -> usize {
        match self {
            Self::Json => count_json_values(parameters),
            Self::Query => query::count_values(parameters),
        }
    }

    /// Encodes the result of an action, or a failure.
    pub(crate) fn respond(
        self,
        outcome: Result<(String, Value), Failure>,
        request_id: &str,
    ) -> Response<Full<Bytes>> {
        let status = outcome.as_ref().map_or_else(|failure| failure.status, |_| StatusCode::OK);
        let content_type = match self {
            Self::Json => "application/x-amz-json-1.0",
            Self::Query => "text/xml",
        };
        let mut response = Response::builder()
            .status(status)
            .header(CONTENT_TYPE, content_type)
            .header("x-amzn-requestid", request_id);
        let body = match (self, outcome) {
            (Self::Json, Ok((_, result))) => result.to_string(),
            (Self::Json, Err(failure)) => {
                // SDKs still report the code of the query protocol.
                let code = format!("{};{}", failure.query_code(), failure.fault());
                response = response.header("x-amzn-query-error", code);
                let kind = format!("com.amazonaws.sqs#{}", failure.kind);
                json!({"__type": kind, "message": failure.message}).to_string()
            }
            (Self::Query, Ok((action, result))) => xml::response(&action, &result, request_id),
            (Self::Query, Err(failure)) => xml::error(&failure, request_id),
        };
        response.body(body.into()).expect("the headers are ASCII")
    }
}

impl Parameters {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T, Failure> {
        Ok(match self {
            Self::Json(text) => serde_json::from_slice(&text)?,
            Self::Translated(value) => serde_json::from_value(value)?,
        })
    }
}

/// Every value but the first follows an opening bracket or a comma.
fn count_json_values(json: &[u8]) -> usize {
    let (mut values, mut is_in_string, mut bytes) = (1, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' | b',' if !is_in_string => values += 1,
            _ => {}
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_a_text_is_not_a_value() {
        assert_eq!(Protocol::Json.count_values(br#"{"a":["1,2","[\",{\\"],"b":3}"#), 5);
        assert_eq!(Protocol::Query.count_values(b"a.1=x.y.z&b%2E1=%20"), 4);
    }
}
