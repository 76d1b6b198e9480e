//! Tells a store's responses from those of a gateway in front of it.
//!
//! The library reads any 404 as a missing object, and almost any page as an empty listing. During an
//! outage, a broker would then report corruption, or restore only a part of a backup. The library
//! still parses the XML, in which a `<` can only start a tag.

use http::{Method, StatusCode};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};

/// Azure has the largest pages, with 5,000 entries of about 1 KiB.
const BODY_BYTES_MAX: usize = 32 << 20;
const NOT_FOUND_CODES: [&str; 4] =
    ["NoSuchKey", "NoSuchBucket", "BlobNotFound", "ContainerNotFound"];
/// How the name of a listing's root starts. S3-compatible servers differ in the rest of it.
const LISTING_ROOTS: [&str; 3] = ["ListBucket", "ListObjects", "EnumerationResults"];

/// The body of a successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Object,
    Listing,
    /// The result of an Azure batch with one delete.
    Batch,
    Empty,
}

impl Expected {
    pub(super) fn of(request: &HttpRequest) -> Self {
        let query = request.uri().query().unwrap_or_default();
        let has = |wanted: &str| query.split('&').any(|pair| pair == wanted);
        if has("list-type=2") || has("comp=list") {
            Self::Listing
        } else if has("comp=batch") {
            Self::Batch
        } else if request.method() == Method::GET {
            Self::Object
        } else {
            Self::Empty
        }
    }

    /// Returns the response, unless the library would misread it.
    pub(super) async fn check(self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let status = response.status();
        if status != StatusCode::NOT_FOUND && (self == Self::Object || !status.is_success()) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = collect(body).await?;
        let problem = self.problem(status, &String::from_utf8_lossy(&body));
        match problem {
            Some(problem) => Err(unexpected(problem)),
            None => Ok(HttpResponse::from_parts(head, body.into())),
        }
    }

    fn problem(self, status: StatusCode, body: &str) -> Option<&'static str> {
        if status == StatusCode::NOT_FOUND {
            let is_known =
                element(body, "Code").is_some_and(|code| NOT_FOUND_CODES.contains(&code));
            return (!is_known).then_some("a 404 without the store's code for a missing object");
        }
        match self {
            Self::Listing if !is_whole_listing(body) => Some("not a complete listing"),
            Self::Listing if lacks_token(body) => {
                Some("a truncated listing without a continuation token")
            }
            Self::Batch if !body.contains("HTTP/1.1 ") => Some("not the result of a delete"),
            Self::Batch if body.contains("HTTP/1.1 404") && !body.contains("BlobNotFound") => {
                Some("a 404 without the store's code for a missing object")
            }
            Self::Empty if !body.trim().is_empty() => Some("a page instead of an acknowledgement"),
            _ => None,
        }
    }
}

async fn collect(mut body: HttpResponseBody) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if bytes.len() > BODY_BYTES_MAX {
            return Err(unexpected("too large"));
        }
    }
    Ok(bytes)
}

fn unexpected(problem: &str) -> HttpError {
    let text = format!("the response is {problem}: check remote.endpoint and any gateway or proxy");
    HttpError::new_boxed(HttpErrorKind::Decode, text.into())
}

fn is_whole_listing(body: &str) -> bool {
    let mut tags = body.split('<').skip(1).filter(|tag| !tag.starts_with(['?', '!']));
    let first = tags.next().unwrap_or_default();
    let root = first.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default();
    LISTING_ROOTS.iter().any(|start| root.starts_with(*start))
        && body.trim_end().ends_with(&format!("</{root}>"))
}

fn lacks_token(body: &str) -> bool {
    matches!(element(body, "IsTruncated"), Some("true" | "True" | "1"))
        && element(body, "NextContinuationToken").is_none_or(str::is_empty)
}

/// The text of the first element with this name.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_of_a_listing_is_refused() {
        for body in [
            "<ListBucketResult></ListBucketResult>",
            "<?xml version='1.0'?>\n<ListBucketResult xmlns='a'><IsTruncated>true</IsTruncated>\
             <NextContinuationToken>b</NextContinuationToken></ListBucketResult>",
            "\u{feff}<?xml?><EnumerationResults a='b'><Blobs/><NextMarker/></EnumerationResults>",
        ] {
            assert_eq!(Expected::Listing.problem(StatusCode::OK, body), None);
            for (end, _) in body.char_indices() {
                assert!(Expected::Listing.problem(StatusCode::OK, &body[..end]).is_some(), "{end}");
            }
        }
    }

    #[test]
    fn only_the_stores_own_responses_pass() {
        let truncated = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        for (expected, status, body, passes) in [
            (Expected::Listing, 200, "<html></html>", false),
            (Expected::Listing, 200, truncated, false),
            (Expected::Object, 404, "<Error><Code>NoSuchKey</Code></Error>", true),
            (Expected::Object, 404, "<Error><Code>NoSuchRoute</Code></Error>", false),
            (Expected::Empty, 404, "", false),
            (Expected::Empty, 204, "", true),
            (Expected::Empty, 200, "Maintenance", false),
            (Expected::Batch, 202, "HTTP/1.1 202 Accepted", true),
            (Expected::Batch, 202, "HTTP/1.1 404 No\r\nx-ms-error-code: BlobNotFound", true),
            (Expected::Batch, 202, "HTTP/1.1 404 Not Found", false),
            (Expected::Batch, 202, "", false),
        ] {
            let problem = expected.problem(StatusCode::from_u16(status).unwrap(), body);
            assert_eq!(problem.is_none(), passes, "{expected:?} {status} {body}");
        }
    }
}
