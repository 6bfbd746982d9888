//! Released methods that the workspace no longer uses.

use crate::ApiKey;

impl ApiKey {
    #[doc(hidden)]
    #[deprecated(note = "compare `versions` with `stable_versions`")]
    #[must_use]
    pub fn latest_is_unstable(self) -> bool {
        self.versions() != self.stable_versions()
    }
}
