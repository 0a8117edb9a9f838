//! Whether a region lags so far that its clients should use another one.
