//! Assertions that only builds of the profile `dev` make.
//!
//! That profile turns `debug_assert!` off, because the same switch makes the standard library check each of its unsafe operations.

/// True in builds of the profile `dev`.
pub const SELF_CHECKS: bool = cfg!(self_checks);

/// Like `assert!`, but only if [`SELF_CHECKS`] is true.
#[macro_export]
macro_rules! self_check {
    ($($arguments:tt)*) => {
        if $crate::self_check::SELF_CHECKS {
            assert!($($arguments)*);
        }
    };
}

/// Like `assert_eq!`, but only if [`SELF_CHECKS`] is true.
#[macro_export]
macro_rules! self_check_eq {
    ($($arguments:tt)*) => {
        if $crate::self_check::SELF_CHECKS {
            assert_eq!($($arguments)*);
        }
    };
}

#[cfg(test)]
mod tests {
    #[test]
    fn unoptimized_builds_check_themselves() {
        let failed = std::panic::catch_unwind(|| self_check_eq!(1 + 1, 3)).is_err();
        assert_eq!(failed, env!("OUT_DIR").contains("/debug/build/"));
    }
}
