//! The HTTP statuses of errors.

use crate::answer;
use quorate::RequestError;

#[test]
fn only_errors_without_effect_have_status_503() {
    let status = |error| answer(Err(error)).unwrap_err().0.as_u16();
    assert_eq!(status(RequestError::Unknown(None)), 504);
    assert_eq!(status(RequestError::ResponseLost), 504);
    assert_eq!(status(RequestError::Busy), 503);
    assert_eq!(status(RequestError::Stopped), 503);
}
