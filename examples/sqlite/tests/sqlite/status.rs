//! The HTTP statuses of errors.

use quorate::RequestError;
use replicated_sqlite::status::failed;

#[test]
fn a_statement_that_may_have_taken_effect_has_status_504() {
    assert_eq!(failed(RequestError::Unknown(None)).0, 504);
    assert_eq!(failed(RequestError::ResponseLost).0, 504);
    assert_eq!(failed(RequestError::Busy).0, 503);
    assert_eq!(failed(RequestError::Stopped).0, 503);
}
