//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{Client, ClientError, TransactionId, TransactionStatus, Transactions};

// A type alias would not allow `use Standing::*`.
#[deprecated(since = "0.3.0", note = "renamed to `TransactionStatus`")]
pub use crate::TransactionStatus as Standing;

impl Client {
    /// The former name of [`Client::transaction_status`].
    #[deprecated(since = "0.3.0", note = "renamed to `transaction_status`")]
    pub async fn standing(&self, id: TransactionId) -> Result<TransactionStatus, ClientError> {
        self.transaction_status(id).await
    }
}

impl Transactions {
    /// The former name of [`Transactions::transaction_status`].
    #[deprecated(since = "0.3.0", note = "renamed to `transaction_status`")]
    pub fn standing(&self, id: TransactionId) -> TransactionStatus {
        self.transaction_status(id)
    }
}
