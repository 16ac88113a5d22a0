//! Changes fields of a value in an expression.

/// Returns `base` with other values in some fields, as `Node { weight: 7, ..base }` would. That syntax does not work for the
/// `#[non_exhaustive]` responses of another crate.
#[macro_export]
macro_rules! with {
    ($base:expr, $($field:ident = $value:expr),+ $(,)?) => {{
        // The values come first, because they may borrow from `base`.
        let values = ($($value,)+);
        let mut changed = $base;
        ($(changed.$field,)+) = values;
        changed
    }};
}
